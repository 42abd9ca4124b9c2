// BullMQ's producer and worker for test_full_queue.py. Some jobs fail once, and one job repeats.
const fs = require("fs");
const { Queue, Worker } = require("bullmq");

const url = new URL(process.env.REDIS_URL);
const login = url.username ? { username: url.username, password: url.password } : {};
const connection = { host: url.hostname, port: Number(url.port), db: Number(url.pathname.slice(1)), ...login };
const log = (name, line) => fs.appendFileSync(name, `${line}\n`);

async function produce() {
  const queue = new Queue("jobs", { connection });
  const template = { opts: { removeOnComplete: true } };
  await new Queue("reports", { connection }).upsertJobScheduler("report", { every: 200 }, template);
  for (let number = 0; ; number++) {
    try {
      await queue.add("note", { number, padding: "x".repeat(10000) }, { attempts: 2, removeOnComplete: true });
      log("acknowledged", number);
    } catch (error) {
      log("refused", error.message);
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  }
}

async function note(job) {
  // BullMQ stores the stack of each failure, and those of all jobs would exceed the reserve.
  if (job.data.number % 10 === 0 && job.attemptsMade === 0) throw new Error("the first attempt fails");
  log("ran", job.data.number);
}

if (process.argv[2] === "produce") {
  produce();
} else {
  new Worker("jobs", note, { connection });
  new Worker("reports", async (job) => log("repeated", job.id), { connection });
}
