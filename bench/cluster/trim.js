// For the first line of its input, this gives BullMQ many completed jobs. For the second, it runs a job
// that keeps only ten of them. Each time it prints how many there are.
// Usage: node trim.js PORT JOBS
const readline = require("readline");
const { backlog } = require("../../tests/frameworks/workers/bull_backlog.js");

const [port, count] = process.argv.slice(2).map(Number);

async function main() {
  const { queue, copy, startWorker } = backlog({ host: "127.0.0.1", port, db: 1 }, count);
  const run = startWorker();
  const steps = [async () => copy(await run({}), "completed"), () => run({ removeOnComplete: 10 })];
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    await steps.shift()();
    console.log(await queue.getCompletedCount());
  }
}

main();
