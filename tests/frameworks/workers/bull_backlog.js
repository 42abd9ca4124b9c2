// Drains and trims a backlog of BullMQ, for test_backlog.py. It notes when each began and ended.
const assert = require("assert");
const { once } = require("events");
const fs = require("fs");
const { Queue, Worker } = require("bullmq");

// Copies a real job, because adding and running each one would take minutes.
const COPY = `local fields = redis.call('hgetall', 'bull:jobs:' .. ARGV[1])
for id = ARGV[2] + 1, ARGV[2] + 1000 do
  redis.call('hset', 'bull:jobs:' .. id, unpack(fields))
  if ARGV[3] == 'wait' then redis.call('lpush', 'bull:jobs:wait', id)
  else redis.call('zadd', 'bull:jobs:completed', id, id) end
end`;

// bench/cluster/trim.js uses this too.
exports.backlog = (connection, count) => {
  const queue = new Queue("jobs", { connection });
  const client = new (require("ioredis"))(connection);

  async function copy(job, state) {
    for (let at = 0; at < count; at += 1000) await client.eval(COPY, 0, job.id, 1e6 + at, state);
  }

  // Returns a function that adds a job, and returns it once the worker has completed it.
  function startWorker() {
    const worker = new Worker("jobs", async () => {}, { connection });
    return async (options) => (await Promise.all([queue.add("note", {}, options), once(worker, "completed")]))[0];
  }

  return { queue, client, copy, startWorker };
};

async function timed(name, work) {
  const began = Date.now();
  try {
    await work();
  } finally {
    fs.appendFileSync("phases", `${name} ${began / 1000} ${Date.now() / 1000}\n`);
  }
}

async function main() {
  const url = new URL(process.env.REDIS_URL);
  const connection = { host: url.hostname, port: Number(url.port), db: Number(url.pathname.slice(1)) };
  const count = Number(process.argv[2]);
  const { queue, client, copy, startWorker } = exports.backlog(connection, count);

  await copy(await queue.add("note", {}), "wait");
  assert.equal(await queue.getWaitingCount(), count + 1);
  await timed("drain", () => queue.drain());
  assert.equal(await queue.getWaitingCount(), 0);

  const run = startWorker();
  await copy(await run({}), "completed");
  assert.equal(await queue.getCompletedCount(), count + 1);
  await timed("trim", () => run({ removeOnComplete: 10 }));
  assert.equal(await queue.getCompletedCount(), 10);
  assert.ok((await client.dbsize()) < 30);
  process.exit(0);
}

if (require.main === module) main();
