// Reads through the cache of node-redis: node reader.cjs PORT
// Each line of input lists keys, and is answered with their values; false stands for an error.
const readline = require("node:readline");
const { createClient } = require("redis");

async function main() {
  const url = `redis://127.0.0.1:${process.argv[2]}`;
  const client = await createClient({ url, RESP: 3, clientSideCache: { ttl: 0 } }).connect();
  const read = (key) => (key.startsWith("hash") ? client.hGet(key, "f") : client.get(key));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const reads = JSON.parse(line).map((key) => read(key).catch(() => false));
    console.log(JSON.stringify(await Promise.all(reads)));
  }
  client.destroy();
}

main();
