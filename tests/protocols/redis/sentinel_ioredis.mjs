// Stores numbers with ioredis, and prints those that are acknowledged and that a replica has.

import { Redis } from "ioredis";

const sentinels = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port };
});
const client = new Redis({ sentinels, name: "raftnode" });
const replica = new Redis({ sentinels, name: "raftnode", role: "slave" });
for (let number = 0; ; number++) {
  await client.set(`ioredis ${number}`, number);
  if ((await replica.get(`ioredis ${number}`)) !== String(number)) throw new Error(`the replica lacks ${number}`);
  console.log(number);
}
