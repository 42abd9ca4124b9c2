// Increments a key with ioredis every 2 ms, without waiting for replies, until its input ends.
const Redis = require("ioredis");

const tls = process.argv[3] ? { ca: require("fs").readFileSync(process.argv[3]) } : undefined;
const client = new Redis({
  name: "demo-eu", sentinels: JSON.parse(process.argv[2]), connectionName: "app",
  tls, sentinelTLS: tls, enableTLSForSentinelMode: true,
  failoverDetector: true, disconnectTimeout: 100, retryStrategy: () => 200,
});
const seen = { count: 0, errors: [] };
const [count, fail] = [() => seen.count++, (error) => seen.errors.push(error.message)];
client.on("error", fail);
const timer = setInterval(() => {
  client.incr("count").then(count, fail);
  client.multi().incr("count").exec().then(count, fail);
}, 2);
process.stdin.resume().on("end", async () => {
  clearInterval(timer);
  await client.quit();
  setImmediate(() => process.stdout.write(JSON.stringify(seen), () => process.exit()));
});
