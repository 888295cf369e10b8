// node-redis: values that expire, pipelines, transactions, hashes and scans.

import assert from "node:assert/strict";
import { createClient, WatchError } from "redis";

const urls = process.argv.slice(2);
const [one, two, three] = await Promise.all(urls.map((url) => createClient({ url }).connect()));

await one.set("greeting", "hello", { expiration: { type: "EX", value: 60 } });
assert.equal(await two.get("greeting"), "hello");
assert.ok((await three.ttl("greeting")) > 0);

// The library sends these commands together.
const visits = await Promise.all(Array.from({ length: 100 }, () => one.incr("visits")));
assert.deepEqual(visits.slice(-2), [99, 100]);

await one.set("stock", 10);
await one.watch("stock");
await two.decr("stock");
await assert.rejects(one.multi().set("stock", 0).exec(), WatchError);
assert.deepEqual(await one.multi().decr("stock").get("stock").exec(), [8, "8"]);

await one.hSet("cart", { tea: 2, milk: 1 });
assert.equal(await two.hIncrBy("cart", "tea", 1), 3);
assert.deepEqual({ ...(await three.hGetAll("cart")) }, { tea: "3", milk: "1" });

await one.mSet(Array.from({ length: 100 }, (_, number) => [`user:${number}`, `${number}`]));
const found = new Set();
for await (const keys of two.scanIterator({ MATCH: "user:*" })) {
  keys.forEach((key) => found.add(key));
}
assert.equal(await three.del([...found]), 100);

await Promise.all([one, two, three].map((client) => client.close()));
