// Stores numbers with node-redis, and prints those that are acknowledged.

import { createSentinel } from "redis";

const sentinelRootNodes = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const sentinelClientOptions = { pingInterval: 1000, socket: { socketTimeout: 3000 } };
const client = createSentinel({ name: "raftnode", sentinelRootNodes, sentinelClientOptions });
// The client recovers from these errors. Without a listener, they would end the program.
client.on("error", () => {});
await client.connect();
for (let number = 0; ; number++) {
  await client.set(`node-redis ${number}`, number);
  console.log(number);
}
