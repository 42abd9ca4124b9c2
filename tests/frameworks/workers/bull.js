// BullMQ's producer and worker for test_killed_leader.py and test_backlog.py.
const fs = require("fs");
const { Queue, Worker } = require("bullmq");

const url = new URL(process.env.REDIS_URL);
const connection = { host: url.hostname, port: Number(url.port), db: Number(url.pathname.slice(1)) };
const kinds = [{}, { priority: 3 }, { delay: 50 }, { attempts: 2 }, { removeOnComplete: 5 }];

async function fill(length) {
  const queue = new Queue("jobs", { connection });
  const job = (_, number) => ({ name: "note", data: { number }, opts: kinds[number % kinds.length] });
  await queue.addBulk(Array.from({ length }, job));
  await queue.close();
}

async function produce() {
  const queue = new Queue("jobs", { connection });
  for (let number = 0; ; number++) {
    await queue.add("note", { number }, kinds[number % kinds.length]);
    fs.appendFileSync("acknowledged", `${number}\n`);
    await new Promise((resolve) => setTimeout(resolve, 30));
  }
}

async function note(job) {
  if (job.opts.attempts === 2 && job.attemptsMade === 0) throw new Error("the first attempt fails");
  fs.appendFileSync("ran", `${job.data.number}\n`);
}

if (process.argv[2] === "produce") {
  produce();
} else if (process.argv[2] === "fill") {
  fill(Number(process.argv[3]));
} else {
  const options = { connection, concurrency: 4, lockDuration: 4000, stalledInterval: 2000 };
  new Worker("jobs", note, { ...options, maxStalledCount: 9 }).on("error", () => {});
}
