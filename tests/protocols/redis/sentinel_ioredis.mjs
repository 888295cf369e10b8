// Stores numbers with ioredis, and prints those that are acknowledged and that a replica has.

import { Redis } from "ioredis";

const sentinels = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port };
});
const options = { sentinels, name: "raftnode", sentinelCommandTimeout: 1000, connectTimeout: 1000 };
const client = new Redis({ ...options, failoverDetector: true });
const replica = new Redis({ ...options, role: "slave", socketTimeout: 3000 });
for (let number = 0; ; number++) {
  await client.set(`ioredis ${number}`, number);
  if ((await replica.get(`ioredis ${number}`)) !== String(number)) throw new Error(`the replica lacks ${number}`);
  console.log(number);
}
