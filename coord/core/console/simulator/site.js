// The simulator as a page of its own. A worker runs Python, so the page never stands still.

import { el, show } from "./drawing.js";
import { draw, recordWith } from "./simulator.js";

const root = document.querySelector(".simulator");
const worker = new Worker(new URL("site-worker.js", import.meta.url), { type: "module" });
const broken = new Promise((resolve) => { worker.onerror = () => resolve({ error: "its files could not be loaded. Reload the page, from a web server" }); });

recordWith((query) => Promise.race([broken, new Promise((resolve) => {
  const { port1, port2 } = new MessageChannel();
  port1.onmessage = ({ data }) => resolve(JSON.parse(data));
  worker.postMessage(new URLSearchParams(query).toString(), [port2]);
})]));

const follow = () => draw(root, location.hash.replace(/^#(simulator)?/, "")).catch((error) =>
  show(root, el("p", { class: "warning", role: "alert" }, `The simulator cannot start: ${error.message}`)));

addEventListener("hashchange", follow);
follow();
