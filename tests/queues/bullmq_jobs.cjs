// BullMQ, with the producer on the first node of QUEUE_URLS and a worker on each of the others.
// The optional argument is the prefix of its keys.
const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");

const [producerUrl, ...workerUrls] = process.env.QUEUE_URLS.trim().split(" ");
const prefix = process.argv[2] ?? "bull";
const PATIENCE_MS = 90_000;
const JOBS = 500;

function options(url, more) {
  const { hostname, port, pathname } = new URL(url);
  const connection = { host: hostname, port: Number(port), db: Number(pathname.slice(1)) };
  return { connection, prefix, ...more };
}

const range = (length) => Array.from({ length }, (_, number) => number);

async function waitFor(what, poll) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await poll())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${what}`);
    await sleep(100);
  }
}

// Runs one test with a queue of its own. BullMQ reports a failed command as an event and carries
// on, so the results alone would not show it.
async function test(name, body) {
  const opened = [];
  const errors = [];
  const open = (client) => {
    opened.push(client);
    return client.on("error", (error) => errors.push(error));
  };
  const queue = open(new Queue(name, options(producerUrl)));
  const events = open(new QueueEvents(name, options(producerUrl, { lastEventId: "0" })));
  const work = (processor, { from = name, urls = workerUrls, concurrency = 4 } = {}) =>
    urls.map((url) => open(new Worker(from, processor, options(url, { concurrency }))));
  const result = (job) => job.waitUntilFinished(events, PATIENCE_MS);
  try {
    await events.waitUntilReady();
    await body({ queue, events, work, result, open });
  } finally {
    errors.forEach((error) => console.error(error));
  }
  await Promise.all(opened.map((client) => client.close()));
  assert.deepEqual(errors, []);
  console.log(`${name}: ok`);
}

async function backlog({ queue, events, work }) {
  const announced = new Map();
  events.on("completed", ({ jobId, returnvalue }) => announced.set(jobId, returnvalue));
  const jobs = await queue.addBulk(range(JOBS).map((n) => ({ name: "square", data: { n } })));
  assert.equal(await queue.getWaitingCount(), JOBS);
  const runs = [];
  work(async ({ data: { n } }) => {
    runs.push(n);
    return n * n;
  });
  await waitFor("an event for each job", () => announced.size === JOBS);
  const squares = range(JOBS).map((n) => n * n);
  assert.deepEqual(jobs.map((job) => announced.get(job.id)), squares);
  assert.deepEqual(runs.sort((a, b) => a - b), range(JOBS));
  const stored = (await queue.getCompleted()).map((job) => job.returnvalue);
  assert.deepEqual(stored.sort((a, b) => a - b), squares);
  assert.deepEqual(await queue.getJobCounts("waiting", "active"), { waiting: 0, active: 0 });
  assert.equal((await queue.clean(0, 0, "completed")).length, JOBS);
  await queue.obliterate();
  assert.equal(await queue.getJob(jobs[0].id), undefined);
}

async function delays({ queue, work, result }) {
  work(async () => Date.now());
  const began = Date.now();
  const distant = await queue.add("distant", {}, { delay: 3_600_000 });
  const soon = await queue.add("soon", {}, { delay: 1000 });
  assert.ok((await result(soon)) >= began + 1000);
  assert.equal(await distant.getState(), "delayed");
  await distant.promote();
  assert.ok((await result(distant)) >= began + 1000);
}

async function retries({ queue, work, result }) {
  work(async (job) => {
    if (job.attemptsMade < job.data.failures) throw new Error("planned");
    return job.attemptsMade;
  });
  const policy = { attempts: 3, backoff: { type: "exponential", delay: 100 } };
  assert.equal(await result(await queue.add("twice", { failures: 2 }, policy)), 2);
  await assert.rejects(result(await queue.add("always", { failures: 9 }, policy)), /planned/);
  const failed = (await queue.getFailed()).map((job) => [job.name, job.attemptsMade]);
  assert.deepEqual(failed, [["always", 3]]);
}

async function priorities({ queue, work, result }) {
  const jobs = [];
  for (const priority of [3, 1, 4, 2]) jobs.push(await queue.add("job", {}, { priority }));
  const order = [];
  work(async (job) => order.push(job.opts.priority), { urls: [workerUrls[0]], concurrency: 1 });
  await Promise.all(jobs.map(result));
  assert.deepEqual(order, [1, 2, 3, 4]);
}

// A tree of three levels, whose leaves are in another queue.
async function flows({ work, result, open }) {
  work(async (job) => job.data.n * job.data.n, { from: "leaves" });
  work(async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b));
  const leaf = (n) => ({ name: "square", queueName: "leaves", data: { n } });
  const sum = (children) => ({ name: "sum", queueName: "flows", children });
  const producer = open(new FlowProducer(options(producerUrl)));
  const tree = await producer.add(sum([sum([1, 2, 3].map(leaf)), sum([4, 5].map(leaf)), leaf(6)]));
  assert.equal(await result(tree.job), 91);
}

async function main() {
  for (const body of [backlog, delays, retries, priorities, flows]) await test(body.name, body);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
