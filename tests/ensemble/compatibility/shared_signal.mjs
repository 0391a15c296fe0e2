// Many calls share one signal, as in a program that shuts down at SIGTERM.

import { getEventListeners } from "node:events";
import { Client } from "../../../docs/examples/node/coord.mjs";

const client = new Client({ gateways: [process.env.COORD_HTTP] });
const { signal } = new AbortController();

const many = (call) => Promise.all(Array.from({ length: 20 }, call));
const lock = (path, work, signal) => client.withLock(path, work, { signal });
const nested = ({ signal }) =>
  many((_, n) => lock(`/inner/${n}`, async () => {}, signal));

await many((_, n) => client.watch(`/data/${n}`, { signal }).next());
await many((_, n) => lock(`/outer/${n}`, n ? async () => {} : nested, signal));
console.log(`listeners left: ${getEventListeners(signal, "abort").length}`);
