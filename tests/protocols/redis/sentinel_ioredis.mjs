// Stores numbers with ioredis, and prints those that are acknowledged.

import { Redis } from "ioredis";

const sentinels = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port };
});
const client = new Redis({ sentinels, name: "raftnode" });
for (let number = 0; ; number++) {
  await client.set(`ioredis ${number}`, number);
  console.log(number);
}
