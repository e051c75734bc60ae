// express-session on the given Redis URL. Prints its HTTP port, and exits when stdin is closed.
const { RedisStore } = require("connect-redis");
const session = require("express-session");

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function serve(url) {
  const client = await require("redis").createClient({ url }).connect();
  const store = new RedisStore({ client });
  const app = require("express")();
  app.use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
  app.get("/visit", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.json(request.session.visits);
  });
  // express-session touches an unchanged session with EXPIRE.
  app.get("/look", (request, response) => response.json(request.session.visits ?? 0));
  app.get("/leave", (request, response) =>
    request.session.destroy((error) => (error ? fail(error) : response.json(0))));
  // A save or touch fails after the status was sent, so the browser would not notice.
  app.use((error, _request, _response, _next) => fail(error));
  const server = app.listen(0, "127.0.0.1", () => console.log(server.address().port));
}

process.stdin.on("end", () => process.exit(0)).resume();
serve(process.argv[2]).catch(fail);
