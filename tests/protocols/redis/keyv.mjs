// Keyv: values of any type that expire.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import KeyvRedis from "@keyv/redis";
import Keyv from "keyv";

const [one, two, three] = process.argv.slice(2).map((url) => new Keyv(new KeyvRedis(url)));

await one.set("user", { name: "Ada" }, 60_000);
assert.deepEqual(await two.get("user"), { name: "Ada" });
await one.set("short", "gone soon", 50);
while (await three.has("short")) await setTimeout(10);
await one.setMany([{ key: "a", value: 1 }, { key: "b", value: [2] }]);
assert.deepEqual(await two.get(["a", "b", "c"]), [1, [2], undefined]);
assert.equal(await three.delete("a"), true);
await three.clear();
assert.equal(await one.get("user"), undefined);

await Promise.all([one, two, three].map((cache) => cache.disconnect()));
