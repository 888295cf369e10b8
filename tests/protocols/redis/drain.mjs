// Adds jobs with BullMQ, or runs them: drain.mjs URL add|work COUNT
//
// Each job fails once. A worker prints the number of each job that succeeds.

import { Queue, Worker } from "bullmq";

const [url, mode, count] = process.argv.slice(2);
const connection = { url };

if (mode === "add") {
  const queue = new Queue("jobs", { connection });
  for (let number = 0; number < Number(count); number++) {
    await queue.add("job", { number }, { attempts: 2 });
  }
  process.exit();
}

async function run(job) {
  if (job.attemptsMade === 0) {
    throw new Error("the first attempt");
  }
}

let left = Number(count);
const worker = new Worker("jobs", run, { connection, concurrency: 5 });
worker.on("error", (error) => console.error(error.message));
worker.on("completed", (job) => {
  console.log(job.data.number);
  if (--left === 0) {
    process.exit();
  }
});
