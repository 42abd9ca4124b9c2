// BullMQ's producer, or with the argument `work` its worker. bench/failover/clients.py has the rules.
const fs = require("fs");
const { Queue, Worker } = require("bullmq");
const options = require(`${process.cwd()}/options.js`);

const note = (file, token) => fs.appendFileSync(file, `${token} ${Date.now() / 1000}\n`);
const report = (error) => {
  console.log(Date.now() / 1000, error.message);
  note("errors", "-");
};

async function produce() {
  const queue = new Queue("jobs", options).on("error", report);
  for (let number = 0; ; number++) {
    const token = `<bullmq-${number}>`;
    const interval = new Promise((done) => setTimeout(done, 1000 * process.env.INTERVAL_SECONDS));
    await queue.add("job", { token }).then(() => note("acknowledged", token), report);
    await interval;
  }
}

if (process.argv[2] === "work") {
  new Worker("jobs", async (job) => note("ran", job.data.token), options).on("error", report);
} else {
  produce();
}
