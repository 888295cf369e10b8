// Adds jobs with BullMQ while a worker runs them, and prints their rate: load.mjs URL COUNT

import { Queue, Worker } from "bullmq";

const PRODUCERS = 10;

const connection = { url: process.argv[2] };
const count = Number(process.argv[3]);
const queue = new Queue("jobs", {
  connection,
  defaultJobOptions: { removeOnComplete: true },
});
// The log of a job is a list, which is deleted with the job.
const worker = new Worker("jobs", (job) => job.log("done"), {
  connection,
  concurrency: 10,
});
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

const began = performance.now();
let [added, finished] = [0, 0];
worker.on("completed", () => {
  if (++finished === count) {
    console.log((1000 * count) / (performance.now() - began));
    process.exit();
  }
});

async function produce() {
  while (added++ < count) {
    await queue.add("job", { added });
  }
}

await Promise.all(Array.from({ length: PRODUCERS }, produce));
