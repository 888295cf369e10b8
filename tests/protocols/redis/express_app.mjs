// connect-redis: a session continues on another web server, which uses another member.

import assert from "node:assert/strict";
import { once } from "node:events";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";

async function start(url) {
  const client = await createClient({ url }).connect();
  const app = express();
  const store = new RedisStore({ client });
  app.use(session({ store, secret: "for this test", resave: false, saveUninitialized: false }));
  app.post("/cart/:item", (request, response) => {
    request.session.cart = [...(request.session.cart ?? []), request.params.item];
    response.json(request.session.cart);
  });
  app.post("/logout", (request, response) => request.session.destroy(() => response.end()));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

const [one, two, three] = await Promise.all(process.argv.slice(2).map(start));
const first = await fetch(`${one}/cart/tea`, { method: "POST" });
// The headers arrive before the session is saved, the end of the body after it.
assert.deepEqual(await first.json(), ["tea"]);
const post = { method: "POST", headers: { cookie: first.headers.getSetCookie()[0] } };
assert.deepEqual(await (await fetch(`${two}/cart/milk`, post)).json(), ["tea", "milk"]);
await fetch(`${three}/logout`, post);
assert.deepEqual(await (await fetch(`${one}/cart/bread`, post)).json(), ["bread"]);
process.exit();
