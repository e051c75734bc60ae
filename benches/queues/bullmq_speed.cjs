// Prints how many empty jobs BullMQ adds and completes per second: 50 producers add one at a time
// for SECONDS, and then workers with 50 slots in all complete them.
//
//   node bullmq_speed.cjs SECONDS DATABASE PORT...
const { Queue, Worker } = require("bullmq");

const [seconds, db, ...ports] = process.argv.slice(2).map(Number);
const CONNECTIONS = 50;
const connection = (index) => ({ host: "127.0.0.1", port: ports[index % ports.length], db });
const each = (length, make) => Array.from({ length }, (_, index) => make(index));

function abort(error) {
  console.error(error);
  process.exit(1);
}

async function main() {
  const queues = each(CONNECTIONS, (i) => new Queue("speed", { connection: connection(i) }));
  await Promise.all(queues.map((queue) => queue.on("error", abort).waitUntilReady()));
  let added = 0;
  let began = performance.now();
  const produce = async (queue) => {
    for (; performance.now() - began < 1000 * seconds; added++) {
      await queue.add("job", { to: "ada@example.com" }, { removeOnComplete: true });
    }
  };
  await Promise.all(queues.map(produce));
  const adding = (performance.now() - began) / 1000;

  const options = (index) => ({ connection: connection(index), concurrency: 5, autorun: false });
  const workers = each(CONNECTIONS / 5, (i) => new Worker("speed", async () => {}, options(i)));
  await Promise.all(workers.map((worker) => worker.on("error", abort).waitUntilReady()));
  let completed = 0;
  began = performance.now();
  await new Promise((resolve) => {
    for (const worker of workers) {
      worker.on("completed", () => ++completed === added && resolve()).run().catch(abort);
    }
  });
  const working = (performance.now() - began) / 1000;
  const rates = [adding + working, adding, working].map((time) => Math.round(added / time));
  console.log(rates.join(" "));
  process.exit(0);
}

main().catch(abort);
