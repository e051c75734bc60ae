// BullMQ for outages.py: `work` records its jobs, and `produce` adds one for each line of input.
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const { hostname, port } = new URL(process.env.QUEUE_URL);
const options = { connection: { host: hostname, port: Number(port) } };

async function produce() {
  const queue = new Queue("steady", options);
  for await (const number of createInterface({ input: process.stdin })) {
    const job = await queue.add("note", { number }).catch(console.error);
    console.log(job ? number : "failed");
  }
}

async function note({ data }) {
  appendFileSync(`${process.env.QUEUE_FOLDER}/note.runs`, `${data.number}\n`);
}

if (process.argv[2] === "produce") produce();
else new Worker("steady", note, options).on("error", console.error);
