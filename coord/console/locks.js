// Locks, elections and semaphores: who holds, who waits, and for how long.

import { ask, count, counted, duration, el, show, table } from "/console/drawing.js";
import { client, unlisted } from "/console/sessions.js";
import { link } from "/console/tree.js";

export const title = "Locks";
export const everyMs = 2000;

const REMARKS = {
  "lock or election": "kazoo’s Election and Curator’s LeaderSelector name their znodes as locks do.",
  lease: "The holder is the lease’s last term, which may have run out.",
};

export async function draw(root) {
  const told = await ask("locks");
  const sum = (of) => told.queues.reduce((total, queue) => total + of(queue), 0);
  show(root,
    el("p", { class: "verdict" }, told.queues.length === 0 ? "Nobody holds a lock or stands for election."
      : `${counted(sum((queue) => queue.holders), "holder")}, ${count(sum((queue) => queue.count - queue.holders))} waiting`),
    told.queues.length > 0 && unlisted(told),
    told.queues.map((queue) => el("section", { class: "card", "data-key": queue.path }, drawn(queue, told))),
    told.more > 0 && el("p", { class: "note" }, `and ${counted(told.more, "more path")}, not counted above`),
    told.is_cut_off && el("p", { class: "note" }, "The console has looked at only the first 5,000 ephemeral znodes and sessions."));
}

function drawn(queue, told) {
  const waiting = queue.count - queue.holders;
  const rest = queue.count - queue.contenders.length;
  const permits = queue.what === "semaphore" && `${count(queue.holders)}${queue.limit === null ? "" : ` of ${count(queue.limit)}`} held, `;
  const next = queue.contenders.find((each) => !each.holds);
  const held = (each) => (queue.what === "election" ? "leads" : each.reads ? "reads" : queue.what === "read/write lock" ? "writes" : "holds");
  return [
    el("div", { class: "heading" },
      el("h2", {}, el("a", { class: "path", href: link(queue.path) }, queue.path), " ", el("span", { class: "badge note" }, queue.what)),
      queue.is_complete && el("p", { class: "note" }, permits, waiting ? `${count(waiting)} waiting` : "nobody waits")),
    !queue.is_complete ? el("p", {}, "This path has over 5,000 children: too many to tell who holds.")
      : table(["State", "For", "Data", "Client", "Session", "Layout"], queue.contenders.map((each) => [{ "data-key": each.name },
        el("a", { class: each.holds ? "badge leads" : "badge", href: link(each.path) }, each.holds ? held(each) : each === next ? "is next" : "waits"),
        each.age_ms && age(...each.age_ms),
        each.age_ms ? each.says ? el("span", { class: "path" }, each.says) : null : el("span", { class: "note" }, "not readable"),
        each.session ? client(each, told) : null,
        each.session ? el("span", { class: "path" }, each.session) : null,
        each.library || null])),
    rest > 0 && el("p", { class: "note" }, `and ${count(rest)} more`),
    REMARKS[queue.what] && el("p", { class: "note" }, REMARKS[queue.what]),
  ];
}

// A replica that did not see a hold begin knows only bounds. `duration` rounds down, so the upper bound is raised.
function age(leastMs, mostMs) {
  const seconds = (ms) => (ms < 1000 ? "0 s" : duration(ms));
  if (leastMs === mostMs) return seconds(mostMs);
  const unit = [86400e3, 3600e3, 60e3].find((ms) => mostMs >= ms) ?? 1000;
  return `${leastMs < 1000 ? "" : `at least ${seconds(leastMs)}, `}at most ${duration(Math.ceil(mostMs / unit) * unit)}`;
}
