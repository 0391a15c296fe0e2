// Three tasks share a client and take one lock in turns, until SIGTERM.

import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../../docs/examples/node/coord.mjs";

const [journal, path] = process.argv.slice(2);
const client = new Client({
  gateways: process.env.COORD_HTTP.split(","),
  auth: process.env.COORD_AUTH.replace(/^digest:/, ""),
});
const shutdown = new AbortController();
const { signal } = shutdown;
process.once("SIGTERM", () => shutdown.abort());

async function work({ token }) {
  appendFileSync(journal, `enter node ${token}\n`);
  await sleep(20);
  appendFileSync(journal, `leave node ${token}\n`);
}

async function contend() {
  try {
    while (true) await client.withLock(path, work, { signal });
  } catch (error) {
    if (error !== signal.reason) throw error;
  }
}

await Promise.all([contend(), contend(), contend()]);
