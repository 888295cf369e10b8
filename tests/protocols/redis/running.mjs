// Keeps a BullMQ queue running: running.mjs URL BACKLOG
//
// It adds the backlog. The first line of its input starts a producer and a worker, and the second stops the producer.
// It prints "added N" and "ran N" for each job, and "stopped 0" after the last one was added.

import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const connection = { url: process.argv[2] };
const queue = new Queue("jobs", {
  connection,
  defaultJobOptions: { removeOnComplete: true },
});
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

let added = 0;
async function add() {
  await queue.add("job", { number: added });
  console.log(`added ${added++}`);
}

while (added < Number(process.argv[3])) {
  await add();
}
await lines.next();

const worker = new Worker(
  "jobs",
  async (job) => console.log(`ran ${job.data.number}`),
  { connection },
);
worker.on("error", (error) => console.error(error.message));

let isProducing = true;
lines.next().then(() => {
  isProducing = false;
});
while (isProducing) {
  await add();
  await setTimeout(20);
}
console.log("stopped 0");
