// BullMQ for outages.py: `work` records the jobs that it runs, and `produce` prints those it added.
const { appendFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const { hostname, port } = new URL(process.env.QUEUE_URL);
const options = { connection: { host: hostname, port: Number(port) } };

async function produce() {
  const queue = new Queue("steady", options);
  for (let number = 0; ; number++) {
    await queue.add("note", { number }).then(() => console.log(`${number}`), console.error);
    await sleep(200);
  }
}

async function note({ data }) {
  appendFileSync(`${process.env.QUEUE_FOLDER}/note.runs`, `${data.number}\n`);
}

if (process.argv[2] === "produce") produce();
else new Worker("steady", note, options).on("error", console.error);
