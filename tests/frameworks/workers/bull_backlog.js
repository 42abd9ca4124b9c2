// Drains and trims a backlog of BullMQ, for test_backlog.py. It prints the seconds of each.
const assert = require("assert");
const { once } = require("events");
const { Queue, Worker } = require("bullmq");

const url = new URL(process.env.REDIS_URL);
const connection = { host: url.hostname, port: Number(url.port), db: Number(url.pathname.slice(1)) };
const count = Number(process.argv[2]);
const queue = new Queue("jobs", { connection });

// Copies a real job, because adding and running each one would take minutes.
const COPY = `local fields = redis.call('hgetall', 'bull:jobs:' .. ARGV[1])
for id = 1e6 + 1, 1e6 + ARGV[2] do
  redis.call('hset', 'bull:jobs:' .. id, unpack(fields))
  if ARGV[3] == 'wait' then redis.call('lpush', 'bull:jobs:wait', id)
  else redis.call('zadd', 'bull:jobs:completed', id, id) end
end`;

async function timed(name, work) {
  const began = Date.now();
  await work();
  console.log(name, (Date.now() - began) / 1000);
}

async function main() {
  const client = new (require("ioredis"))(connection);
  await client.eval(COPY, 0, (await queue.add("note", {})).id, count, "wait");
  assert.equal(await queue.getWaitingCount(), count + 1);
  await timed("drain", () => queue.drain());
  assert.equal(await queue.getWaitingCount(), 0);

  const worker = new Worker("jobs", async () => {}, { connection });
  const run = (options) => Promise.all([queue.add("note", {}, options), once(worker, "completed")]);
  await client.eval(COPY, 0, (await run({}))[0].id, count, "completed");
  assert.equal(await queue.getCompletedCount(), count + 1);
  worker.on("error", () => {});
  await timed("trim", async () => {
    const completed = new Promise((resolve) => worker.once("completed", resolve));
    await queue.add("note", {}, { removeOnComplete: 10 });
    await completed;
  });
  assert.equal(await queue.getCompletedCount(), 10);
  assert.ok((await client.dbsize()) < 30);
  process.exit(0);
}

main();
