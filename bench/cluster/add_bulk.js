// Adds jobs to an empty queue of BullMQ for each line of its input, and prints how many then wait.
// Usage: node add_bulk.js PORT JOBS
const readline = require("readline");
const { Queue } = require("bullmq");

const [port, count] = process.argv.slice(2).map(Number);

async function main() {
  const queue = new Queue("jobs", { connection: { host: "127.0.0.1", port, db: 1 } });
  const jobs = Array.from({ length: count }, (_, id) => ({
    name: "mail",
    data: { id, to: `user${id}@example.com` },
    opts: { attempts: 3 },
  }));
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    await queue.addBulk(jobs);
    console.log(await queue.getWaitingCount());
  }
  await queue.close();
}

main();
