// Top: the busiest users, hosts and subtrees of all replicas.

import { ask, bytes, coded, count, el, partial, pathText, show, table } from "/console/drawing.js";

export const title = "Top";
export const everyMs = 1000;

const TABLES = { users: "User", hosts: "Host", subtrees: "Subtree" };
const FIGURES = ["Reads/s#", "Writes/s#", "Bytes/s#", "Sessions#", "Watches#"];
const LIMITS = { grants: "Access is closed, so you see only your own clients." };

export async function draw(root) {
  const told = await ask("top");
  if (!told.is_measured) {
    show(root, el("p", { class: "note loading" }, "Measuring the load…"));
    return;
  }
  show(root,
    partial(told, LIMITS),
    el("div", {},
      el("p", { class: "verdict" }, "The busiest users, hosts and subtrees"),
      el("p", { class: "note" }, `The rates are estimated from a sample. Each table has at most ${told.rows_max} rows.`)),
    told.missing.map(({ replica, reason }) => el("p", { class: "warning" }, coded(`The clients of replica ${replica} are not counted: ${reason}.`))),
    Object.entries(TABLES).map(([key, heading]) => el("section", { class: "card" },
      el("h2", {}, `${heading}s`), table([heading, ...FIGURES], told[key].map(row)))));
}

const row = (each) => [{ "data-key": each.name }, el("span", { class: "path" }, pathText(each.name)),
  count(each.reads), count(each.writes), bytes(each.bytes), count(each.sessions), count(each.watches)];
