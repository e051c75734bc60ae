// Node libraries for Redis, each with its usual settings, on the nodes whose ports are given.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const urls = process.argv.slice(2).map((port) => `redis://127.0.0.1:${port}`);

async function site(url) {
  const { RedisStore } = require("connect-redis");
  const client = await require("redis").createClient({ url }).connect();
  const store = new RedisStore({ client });
  const app = require("express")();
  const session = require("express-session");
  app.use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
  app.get("/visit", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    request.session.save(() => response.json(request.session.visits));
  });
  app.get("/look", (request, response) => response.json(request.session.visits ?? 0));
  app.get("/leave", (request, response) => request.session.destroy(() => response.json(0)));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  const get = (path, cookie = "") =>
    fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
  return { store, get };
}

async function connectRedis() {
  const [one, other] = [await site(urls[0]), await site(urls[2])];
  const cookie = (await one.get("/visit")).headers.get("set-cookie").split(";")[0];
  assert.equal(await (await other.get("/visit", cookie)).json(), 2);
  assert.equal(await (await one.get("/look", cookie)).json(), 2);
  await (await other.get("/visit")).json();
  assert.equal(await one.store.length(), 2);
  await (await other.get("/leave", cookie)).json();
  assert.deepEqual((await one.store.all()).map((session) => session.visits), [1]);
  await one.store.clear();
  assert.equal(await other.store.length(), 0);
  console.log("  connect-redis done");
}

async function keyv() {
  const { Keyv } = require("keyv");
  const KeyvRedis = require("@keyv/redis").default;
  const open = (url) =>
    new Keyv(new KeyvRedis(url, { throwOnErrors: true }), { throwOnErrors: true });
  const [one, other] = [open(urls[0]), open(urls[1])];
  assert.equal(await one.set("user", { name: "Ada" }, 60_000), true);
  assert.deepEqual(await other.get("user"), { name: "Ada" });
  await one.setMany([{ key: "a", value: 1 }, { key: "b", value: 2, ttl: 60_000 },
    { key: "c", value: 3 }]);
  assert.deepEqual(await other.getMany(["a", "none", "b"]), [1, undefined, 2]);
  assert.deepEqual(await other.hasMany(["a", "none", "c"]), [true, false, true]);
  assert.equal(await other.deleteMany(["a", "b"]), true);
  const keys = [];
  for await (const [key] of one.iterator()) keys.push(key);
  assert.deepEqual(keys.sort(), ["c", "user"]);
  await one.clear();
  assert.deepEqual(await other.getMany(["c", "user"]), [undefined, undefined]);
  console.log("  Keyv done");
}

connectRedis().then(keyv).then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
