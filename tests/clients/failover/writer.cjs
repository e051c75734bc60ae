// node-redis and ioredis; see faults.py. Neither has a timeout for the master, so only the events
// of a Sentinel can move them away from one that hangs.
const { setTimeout: sleep } = require("node:timers/promises");

const [library, ...orders] = process.argv.slice(2);
const name = "mymaster";

async function connect(sentinels, onError) {
  if (library === "ioredis") {
    const { Redis } = require("ioredis");
    const options = { sentinels, name, failoverDetector: true, sentinelCommandTimeout: 500 };
    const client = new Redis(options).on("error", onError);
    return (key, value) => client.rpush(key, value);
  }
  // node-redis listens to only one Sentinel, which may hang together with the master.
  // On a busy machine, its own work to connect can outlast a second.
  const socketTimeout = process.env.PEERAGE_TIMED === "1" ? 1000 : 3000;
  const sentinelClientOptions = { pingInterval: 250, socket: { socketTimeout } };
  const options = { name, sentinelRootNodes: sentinels, sentinelClientOptions };
  const client = await require("redis").createSentinel(options).on("error", onError).connect();
  return (key, value) => client.rPush(key, value);
}

orders.forEach(async (order) => {
  const key = `${library}:${order}`;
  const onError = (error) => console.error(key, String(error));
  const sentinels = order.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  const push = await connect(sentinels, onError);
  for (let number = 0; ; number++) {
    const report = () => console.log(`${key} ${number} ${Date.now() / 1000}`);
    await push(key, String(number)).then(report, onError);
    await sleep(100);
  }
});
