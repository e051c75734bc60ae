// Pushes numbers with ioredis through Sentinel, and prints those that were acknowledged.
const { setTimeout: sleep } = require("node:timers/promises");
const { Redis } = require("ioredis");

const ports = process.env.SENTINEL_PORTS.split(" ").map(Number);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port }));
const master = new Redis({ sentinels, name: "mymaster", failoverDetector: true });
master.on("error", console.error);

(async () => {
  for (let number = 0; ; number++) {
    const report = () => console.log(`${number} ${Date.now()}`);
    await master.rpush("ioredis", number).then(report, console.error);
    await sleep(50);
  }
})();
