// Adds and runs jobs with BullMQ. Each line of the input is a number of further jobs.
//
// It prints "added N" for an acknowledged job, and "ran N" each time that a worker runs one.

import { createInterface } from "node:readline";
import { Queue, Worker } from "bullmq";

const BATCH = 50;

const members = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port };
});

// Each starts with another member, so a killed leader has clients, too.
const connections = members.map((_, first) => ({
  sentinels: [...members.slice(first), ...members.slice(0, first)],
  name: "raftnode",
  retryStrategy: () => 50,
}));

// The library connects again by itself.
const report = (error) => console.error(error.message);

for (const connection of connections) {
  const run = async (job) => console.log(`ran ${job.data.number}`);
  const worker = new Worker("jobs", run, {
    connection,
    concurrency: 20,
    // A job whose reply was lost returns to the queue when its lock expires.
    lockDuration: 5000,
    stalledInterval: 1000,
    maxStalledCount: 100,
    runRetryDelay: 100,
  });
  worker.on("error", report);
}

const queue = new Queue("jobs", { connection: connections[0] });
queue.on("error", report);

async function add(number) {
  for (;;) {
    try {
      // With an id, a retry adds no second job.
      await queue.add("job", { number }, { jobId: `job-${number}` });
      console.log(`added ${number}`);
      return;
    } catch (error) {
      report(error);
    }
  }
}

let next = 0;
for await (const line of createInterface({ input: process.stdin })) {
  const end = next + Number(line);
  while (next < end) {
    const length = Math.min(BATCH, end - next);
    await Promise.all(Array.from({ length }, () => add(next++)));
  }
}
process.exit();
