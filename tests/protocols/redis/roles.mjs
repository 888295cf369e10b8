// Writes with ioredis, and reads at a replica. Each round has new connections: roles.mjs SENTINEL...

import { Redis } from "ioredis";

const sentinels = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port };
});

function connect(role) {
  const shuffled = [...sentinels].sort(() => Math.random() - 0.5);
  // A wrong role would make it reconnect.
  const retryStrategy = () => null;
  return new Redis({
    sentinels: shuffled,
    name: "raftnode",
    role,
    retryStrategy,
  });
}

for (let round = 0; round < 20; round++) {
  const [master, replica] = [connect("master"), connect("slave")];
  await master.set("ioredis", round);
  if ((await replica.get("ioredis")) !== String(round)) {
    throw new Error(`the replica lacks round ${round}`);
  }
  master.disconnect();
  replica.disconnect();
}
