// ioredis: values that expire, pipelines, transactions, hashes and scans.

import assert from "node:assert/strict";
import { Redis } from "ioredis";

const [one, two, three] = process.argv.slice(2).map((url) => new Redis(url));

await one.set("greeting", "hello", "EX", 60);
assert.equal(await two.get("greeting"), "hello");
assert.ok((await three.ttl("greeting")) > 0);

const pipeline = one.pipeline();
for (let number = 0; number < 100; number++) pipeline.incr("visits");
assert.deepEqual((await pipeline.exec()).at(-1), [null, 100]);

await one.set("stock", 10);
await one.watch("stock");
await two.decr("stock");
assert.equal(await one.multi().set("stock", 0).exec(), null);
assert.deepEqual(await one.multi().decr("stock").get("stock").exec(), [[null, 8], [null, "8"]]);

await one.hset("cart", { tea: 2, milk: 1 });
assert.equal(await two.hincrby("cart", "tea", 1), 3);
assert.deepEqual(await three.hgetall("cart"), { tea: "3", milk: "1" });

await one.mset(Object.fromEntries(Array.from({ length: 100 }, (_, n) => [`user:${n}`, n])));
const found = new Set();
for await (const keys of two.scanStream({ match: "user:*" })) {
  keys.forEach((key) => found.add(key));
}
assert.equal(await three.del(...found), 100);

await Promise.all([one, two, three].map((client) => client.quit()));
