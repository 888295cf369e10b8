// Uses keys, transactions, watches, leases, a lock and an election. Each of two clients has its own member.

import assert from "node:assert/strict";
import { once } from "node:events";
import { Etcd3 } from "etcd3";

const [one, two] = process.argv.slice(2).map((hosts) => new Etcd3({ hosts }));

const watcher = await two.watch().prefix("app/").withPreviousKV().create();
let event = once(watcher, "put");
await one.put("app/colour").value("red");
assert.equal((await event)[0].value.toString(), "red");
assert.deepEqual(await two.getAll().prefix("app/").strings(), {
  "app/colour": "red",
});

const lease = one.lease(10);
await lease.put("app/alive").value("yes");
await lease.keepaliveOnce();
event = once(watcher, "delete");
await lease.revoke();
assert.equal((await event)[1].value.toString(), "yes");

const add = (client) =>
  client.stm({ retries: 100 }).transact(async (txn) => {
    const count = await txn.get("count").number();
    return txn.put("count").value((count ?? 0) + 1);
  });
await Promise.all([one, two, one, two].map(add));
assert.equal(await two.get("count").number(), 4);

await one
  .lock("report")
  .do(() => assert.rejects(two.lock("report").acquire(), /acquire a lock/));
await (await two.lock("report").acquire()).release();

const first = one.election("scheduler").campaign("one");
await first.wait();
const second = two.election("scheduler").campaign("two");
const observer = await two.election("scheduler").observe();
assert.equal(observer.leader(), "one");
event = once(observer, "change");
await Promise.all([second.wait(), first.resign()]);
assert.deepEqual(await event, ["two"]);
process.exit(0);
