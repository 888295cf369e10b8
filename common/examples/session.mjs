// Stores a session, takes a lock, and watches the sessions while it holds the lock.
//
//     node session.mjs [URL[,URL...] [CHANGES]]
//
// It ends after CHANGES changes, 1 by default. A secured cluster needs https:// URLs, a
// token in RAFTNODE_TOKEN, and the path of its CA certificate in RAFTNODE_CA.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const urls = (process.argv[2] ?? "http://127.0.0.1:7420").split(",");
let changes = Number(process.argv[3] ?? 1);
const { RAFTNODE_TOKEN: token, RAFTNODE_CA: caFile } = process.env;
const ca = caFile ? readFileSync(caFile) : undefined;

/**
 * Sends one request. `fetch` has no option for a CA.
 * @type {(url: string, options: https.RequestOptions, body: string) => Promise<[number, string]>}
 */
async function send(url, options, body) {
  const secure = url.startsWith("https:");
  const reply = await new Promise((resolve, reject) => {
    const request = (secure ? https : http).request(url, options, resolve);
    if (token && secure) request.setHeader("Authorization", `Bearer ${token}`);
    request.on("error", reject).end(body);
  });
  return [reply.statusCode, await text(reply)];
}

/**
 * Tries one member after another for a minute. Returns the JSON of the reply.
 * @type {(method: string, path: string, body?: string, seconds?: number) => Promise<any>}
 */
async function call(method, path, body = "", seconds = 10) {
  // All attempts have the same key, so the cluster applies a write only once.
  const options = { method, ca, headers: { "Idempotency-Key": randomUUID() } };
  const deadline = performance.now() + 60_000;
  while (performance.now() < deadline) {
    const signal = AbortSignal.timeout(seconds * 1000);
    const sent = send(`${urls[0]}/v1/${path}`, { ...options, signal }, body);
    const [status, reply] = await sent.catch((error) => [0, error]);
    if (status >= 200 && status < 300) return JSON.parse(reply);
    if (![0, 502, 503, 504].includes(status)) {
      throw Object.assign(new Error(reply), { status });
    }
    urls.push(urls.shift());
    console.error(`${reply}\ntrying ${urls[0]}`);
    await sleep(500);
  }
  throw new Error(
    `the outcome of ${method} ${path} is unknown; run raftctl health`,
  );
}

// Learn the other members while this one is alive, and see who has the lock.
try {
  const { protocol } = new URL(urls[0]);
  for (const member of (await call("GET", "members")).members) {
    const url = `${protocol}//${member.client_address}`;
    if (!urls.includes(url)) urls.push(url);
  }
  const holder = await call("GET", "locks/jobs/cleanup");
  if (holder.held) console.log("holder: token", holder.token);
} catch (error) {
  if (error.status !== 404) throw error; // An older cluster lacks both routes.
}

// The session expires after 30 minutes.
const session = JSON.stringify({ name: "Ada" });
const stored = await call("PUT", "kv/sessions/user-42?ttl=30m", session);
console.log("session:", await call("GET", "kv/sessions/user-42"));

// The timeout is shorter than the TTL, so a retry still has its place in the queue.
const lock = await call("POST", "locks/jobs/cleanup?ttl=30s&wait=20s", "", 25);
console.log("locked: token", lock.token);

// The watch starts with the put above. Any member can continue it at `next`.
let position = stored.revision;
while (changes > 0) {
  const poll = `watch/sessions?prefix=user-&wait=2s&from=${position}`;
  const reply = await call("GET", poll);
  // Renew the lease before the work. If the lock is lost, this ends the program.
  await call("POST", `leases/${lock.lease}`);
  for (const event of reply.events) {
    console.log("change:", event.type, JSON.stringify(event.key ?? ""));
    changes -= 1;
  }
  position = reply.next;
}

await call("DELETE", `leases/${lock.lease}`);
