// Locks, elections, semaphores and leases: who holds, who waits, and for how long. Also the groups of `coord failover`.

import { ask, count, counted, duration, el, partial, pathText, show, table, time } from "/console/drawing.js";
import { failover } from "/console/failovers.js";
import { addressOf, filterBox, pager, query, restarted } from "/console/paging.js";
import { client, sessionLink, unlisted } from "/console/sessions.js";
import { link, pathLink } from "/console/tree.js";

export const title = "Locks";
export const everyMs = 2000;
export const patienceMs = 10000; // a replica takes seconds to count very many locks

const KINDS = { lock: "Locks", election: "Elections", lease: "Leases", semaphore: "Semaphores", failover: "Fail-overs" };
const REMARKS = {
  "lock or election": "“Lock or election”: kazoo’s Election and Curator’s LeaderSelector name their znodes as locks do.",
  lease: "A client that waits for a lease has no znode, so the console does not see it.",
};
const LIMITS = {
  grants: "Access is closed, so the console lists and counts only the paths that you have a grant to read. ACLs apply too.",
  acls: "ACLs can hide leases, fail-overs, groups of shards, and the details of a holder or waiter.",
};
const NOTHING_HELD = {
  grants: "No lock, lease or election is visible to you.",
  acls: "Nobody holds a lock or stands for election, and no lease is visible to you.",
};
const UNITS = [[86400e3, "d"], [3600e3, "h"], [60e3, "min"], [1000, "s"]];

// The page's address holds the filter, as in "#locks?text=orders&kind=lease".
export async function draw(root, _rest, again) {
  const address = location.hash;
  const { text = "", kind: asked } = query();
  const kind = Object.hasOwn(KINDS, asked) ? asked : "";
  if (!root.firstChild) show(root, el("p", { class: "note loading" }, "Counting the locks …"));
  const told = await ask("locks", { ...query(), kind, summary: "1" }, 55000);
  if (address !== location.hash) return;
  const hasUnreadable = told.queues.some((queue) => queue.contenders.some((each) => !each.age_ms))
    || told.folders.some((folder) => folder.shares.some((each) => each.says === undefined));
  const isFirstPage = told.page.skipped === 0;
  const isEmpty = told.matching + told.groups.length + told.failovers_page.total === 0;
  show(root,
    el("div", { class: "bar" }, sums(told), kinds(told.kinds, kind), filterBox("Path, label, host or pid", again)),
    partial(told, LIMITS, hasUnreadable),
    told.queues.length + told.folders.length > 0 && unlisted(told),
    isFirstPage && told.failovers_page.total > 0 && el("div", { class: "list", "data-key": "failovers" }, told.failovers.map(failover), pager(told.failovers_page)),
    isFirstPage && told.groups_page?.total > 0 && el("section", { class: "card shards", "data-key": "shards" }, shards(told.groups), pager(told.groups_page)),
    queues(told, isFirstPage),
    (text.trim() || kind) && isEmpty && el("p", { class: "card" }, `Nothing that ${told.limited_by ? "you may see" : "is held"} matches the filter.`),
    pager(told.page),
    Object.entries(REMARKS).map(([what, remark]) => told.queues.some((queue) => queue.what === what) && el("p", { class: "note" }, remark)),
    told.is_searching && el("p", { class: "note" }, "The replica is still searching its tree for leases and groups that began before it started."),
    told.is_cut_off && el("p", { class: "warning" }, "The counts are too low: there are more ephemeral znodes than the console reads."));
}

const sums = ({ holders, waiting, contended, counted_ms_ago: agoMs, limited_by: limit }) => el("div", { class: "sums" },
  el("p", { class: "verdict" }, holders + waiting === 0 ? NOTHING_HELD[limit] ?? "Nobody holds a lock or a lease, or stands for election."
    : `${counted(holders, "holder")}, ${count(waiting)} waiting`),
  contended > 0 && el("p", { class: "note" }, `Clients wait at ${counted(contended, "path")}, listed first.`,
    agoMs > 5000 && ` Counted ${duration(agoMs)} ago.`));

function kinds(counts, chosen) {
  const button = (kind, name, number) => el("button", { "aria-pressed": String(kind === chosen), onclick: () => { location.hash = restarted({ kind }); } },
    name, " ", el("span", { class: "note" }, count(number)));
  return el("div", { class: "forms", role: "group", "aria-label": "Kind" },
    button("", "All", Object.values(counts).reduce((sum, each) => sum + each)),
    Object.entries(KINDS).map(([kind, name]) => (counts[kind] > 0 || kind === chosen) && button(kind, name, counts[kind])));
}

// A queue with a lone holder, or a lone expired term, takes one row. Any other has a card.
function queues(told, hasFolders) {
  const lone = (queue) => queue.page.total === 1 && queue.contenders[0];
  const listed = (key, heading, some) => some.length > 0 && el("section", { class: "card uncontended", "data-key": key }, el("h2", {}, heading),
    table(["Path", ...HEADS], some.map((queue) => [{ "data-key": queue.path },
      [named(queue), " ", state(queue, lone(queue))], ...cells(lone(queue), told)])));
  return [
    told.queues.filter((queue) => !lone(queue)?.holds && !lone(queue)?.expired)
      .map((queue) => el("section", { class: "card", "data-key": queue.path }, drawn(queue, told))),
    hasFolders && told.folders.map((folder) => el("section", { class: "card folder", "data-key": `folder ${folder.path}` }, summary(folder, told))),
    listed("uncontended", "Held, and nobody waits", told.queues.filter((queue) => lone(queue)?.holds)),
    listed("expired", "Expired leases", told.queues.filter((queue) => lone(queue)?.expired)),
  ];
}

const HEADS = ["For", "Data", "Token", "Client", "Session", "Layout"];
const code = (text) => (text ? el("span", { class: "path" }, text) : null);
const named = ({ path, what, limit = null }) => [
  pathLink(path), " ", el("span", { class: "badge note" }, what, limit !== null && ` of ${count(limit)}`)];

function stateOf(queue, each) {
  const isShared = queue.what === "read/write lock";
  if (each.expired) return "expired";
  if (each.failed) return "failed";
  if (each.holds) return queue.what === "election" ? "leads" : each.reads ? "reads" : isShared ? "writes" : "holds";
  return each.reads ? "waits to read" : isShared ? "waits to write" : each.name === queue.next ? "is next" : "waits";
}

const state = (queue, each) => el("a", { class: each.holds ? "badge leads" : "badge", href: link(each.path) }, stateOf(queue, each));

// A holder has joined the queue before its hold began, if it had to wait.
function times(each) {
  const note = (...parts) => [" ", el("p", { class: "note" }, parts)];
  if (each.expired) return [["ended ", time(each.until, true)], note("began ", time(each.since, true))];
  return [
    age(...each.age_ms),
    each.began !== null && note("since ", time(each.began, true)),
    (each.began === null || each.began - each.since >= 1000) && note("joined ", time(each.since, true)),
    each.left_ms > 0 && note(`${precise(Math.max(1000, each.left_ms))} left`, each.until && [", until ", time(each.until, true)]),
  ];
}

const cells = (each, told) => [
  each.age_ms && times(each),
  each.age_ms ? code(each.says) : el("span", { class: "note" }, "not readable"),
  each.token && el("span", { class: each.holds ? "path" : "path note", title: each.holds || each.expired ? "The fencing token" : "The fencing token that it will have" }, each.token),
  each.session ? client(each, told) : each.reserved && el("span", { class: "badge note", title: "It lasts a time, and has no session" }, "reservation"),
  sessionLink(each.session),
  each.library || null,
];

const shards = (groups) => [
  el("h2", {}, "Shards"),
  table(["Group", "State", "Workers", "Without an owner"], groups.map((group) => [{ "data-key": group.path },
    pathLink(group.path),
    `${count(group.held)} of ${counted(group.shards, "shard")} held`,
    count(group.workers),
    [code(group.unowned.map(pathText).join(", ")), pager(group.page)]])),
  groups.some((group) => group.workers > 0 && group.held < group.shards) && el("p", { class: "warning" },
    "If a shard stays without an owner, read the workers’ logs: its work may hang or keep failing. Restart a worker whose work hangs."),
];

const summary = (folder, told) => [
  el("div", { class: "heading" },
    el("h2", {}, named({ path: folder.path, what: counted(folder.locks, "lock") })),
    el("p", { class: "note" }, `${counted(folder.holders, "holder")}. `, el("a", { href: addressOf("#locks", { text: `${folder.path.replace(/\/$/, "")}/` }) }, "List the locks"))),
  table(["Locks", "Data", "Since", "Client", "Session"], folder.shares.map((each) => [{ "data-key": each.session || `data ${each.says}` },
    count(each.locks),
    each.says === undefined ? el("span", { class: "note" }, "not readable") : code(each.says),
    each.since && time(each.since, true),
    each.session ? client(each, told) : each.reserved && el("span", { class: "badge note" }, "reservation"),
    sessionLink(each.session)])),
  pager(folder.page),
];

function drawn(queue, told) {
  const waiting = queue.count - queue.holders;
  const permits = queue.what === "semaphore" && `${count(queue.holders)}${queue.limit === null ? "" : ` of ${count(queue.limit)}`} held, `;
  return [
    el("div", { class: "heading" }, el("h2", {}, named(queue)), el("p", { class: "note" }, permits, waiting ? `${count(waiting)} waiting` : "nobody waits")),
    !queue.is_complete ? el("p", {}, "The names of this path’s children are too long for the console to order them. Use coord locks.")
      : table(["State", ...HEADS], queue.contenders.map((each) => [{ "data-key": each.name }, state(queue, each), ...cells(each, told)])),
    queue.contenders.some((each) => each.failed) && el("p", { class: "note" }, "“Failed”: the Lock of a Go client has returned an error, and left its znode."),
    queue.is_complete && pager(queue.page),
  ];
}

// Write a duration with its two largest units, because “1 h” alone could mean almost two hours.
function precise(ms, round = Math.floor) {
  const largest = UNITS.findIndex(([unit]) => ms >= unit);
  const [step] = UNITS[largest + 1] && largest >= 0 ? UNITS[largest + 1] : UNITS.at(-1);
  let left = round(ms / step) * step;
  const parts = UNITS.map(([unit, name]) => {
    const number = Math.floor(left / unit);
    left %= unit;
    return number && `${number} ${name}`;
  });
  return parts.filter(Boolean).join(" ") || "0 s";
}

// A replica that did not see a hold begin knows only bounds.
const age = (leastMs, mostMs) => (leastMs === mostMs ? precise(mostMs)
  : `${leastMs < 1000 ? "" : `at least ${precise(leastMs)}, `}at most ${precise(mostMs, Math.ceil)}`);
