// Watches the shop's settings, migrates under a lock, and stands for election.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "./coord.mjs";

const name = process.argv[2];
if (!name) {
  console.error("usage: node shop.mjs NAME");
  process.exit(1);
}

const { COORD_HTTP = "", COORD_AUTH, COORD_HTTP_CA } = process.env;
const client = new Client({
  gateways: COORD_HTTP.split(","),
  auth: COORD_AUTH?.replace(/^digest:/, ""),
  tls: COORD_HTTP_CA ? { ca: readFileSync(COORD_HTTP_CA) } : {},
});

const shutdown = new AbortController();
const { signal } = shutdown;
process.once("SIGINT", () => shutdown.abort());
process.once("SIGTERM", () => shutdown.abort());

async function serve() {
  await client.withLock("/shop/migration", migrate, { signal });
  await client.lead("/shop/leader", name, lead, { signal });
}

async function migrate({ token }) {
  console.log(`migrating ${token}`);
}

async function lead({ signal, token }) {
  try {
    while (true) {
      console.log(`leading ${token}`);
      await sleep(1000, undefined, { signal });
    }
  } finally {
    console.log(`stopped ${token}`);
  }
}

async function showSettings() {
  for await (const data of client.watch("/shop/settings", { signal })) {
    console.log(`settings: ${data ?? "(none)"}`);
  }
}

async function showLeader() {
  for await (const leader of client.watchLeader("/shop/leader", { signal })) {
    console.log(`leader: ${leader ?? "(none)"}`);
  }
}

for (const task of [showSettings, showLeader, serve]) {
  task().catch((error) => {
    if (error.name === "AbortError") return;
    console.error(error.message);
    // process.exit() would not wait for the release of the lock.
    process.exitCode = 1;
    shutdown.abort();
  });
}
