// Sessions: their users, where each is connected, what it holds, and the ephemeral znodes that end with it.

import { ask, count, counted, duration, el, partial, pathText, show, table } from "/console/drawing.js";
import { addressOf, filterBox, pager, query, restarted } from "/console/paging.js";
import { link } from "/console/tree.js";

export const title = "Sessions";
export const everyMs = 2000;
export const patienceMs = 10000; // a replica takes seconds to count very many znodes

const LIMITS = {
  grants: "Access is closed, so the console lists only your own sessions, and those with znodes that you have a grant to read. The totals count all clients.",
  require_auth: "This replica shows the users, hosts and rates of sessions only after a login (require_auth).",
};
const ORDERS = { "": "Busiest first", id: "By id" };

// The address holds a search (`text`) or one session (`id`), and the order.
export async function draw(root, _rest, again) {
  const address = location.hash;
  const { text = "", id = "", order = "" } = query();
  const told = await ask("sessions", query(), 55000);
  if (address !== location.hash) return;
  const unseen = told.limited_by === "grants" ? ", or you may not see it" : "";
  show(root,
    el("div", { class: "bar" },
      el("div", { class: "sums" },
        el("p", { class: "verdict" }, `${counted(told.count, "session")}, ${counted(told.ephemerals, "ephemeral znode")}`),
        el("p", { class: "note" }, `The clients of replica ${told.replica} have ${counted(told.watches, "watch", "watches")} on ${counted(told.watched_paths, "path")}.`)),
      el("div", { class: "forms", role: "group", "aria-label": "Order" }, Object.entries(ORDERS).map(([each, name]) =>
        el("button", { "aria-pressed": String(each === order), onclick: () => { location.hash = restarted({ order: each, id: "" }); } }, name))),
      filterBox("Id, user, host, pid, label or /path", again)),
    partial(told, LIMITS),
    unlisted(told),
    id && el("p", {}, told.page.total > 0 ? "This is one session. " : `The session ${id} has ended${unseen}. `, el("a", { href: "#sessions" }, "List all sessions")),
    !id && !order && told.page.total > 1 && !told.has_load && el("p", { class: "note" },
      told.is_measuring ? "The load is not measured yet" : "No load was measured", ", so the sessions are in the order of their ids."),
    !id && text.trim() && el("p", { role: "status" }, `${counted(told.page.total, "session matches", "sessions match")} the search.`),
    told.page.total > 0 && el("section", { class: "card", "data-key": "sessions" },
      table(["Session", "Client", "Timeout#", "Requests#", "Reads/s#", "Writes/s#", "Owns"], told.sessions.map((each) => [{ "data-key": each.id },
        sessionLink(each.id), el("span", {}, each.user && [el("strong", {}, each.user), " from "], client(each, told)),
        each.timeout_ms && duration(each.timeout_ms), each.requests && count(each.requests),
        each.reads && count(each.reads), each.writes && count(each.writes), owned(each)])),
      pager(told.page)),
    told.is_cut_off && el("p", { class: "note" }, "The console has not read all ephemeral znodes, so some are missing here."));
}

export const sessionLink = (id) => (id ? el("a", { class: "path", href: addressOf("#sessions", { id }) }, id) : null);

// A place in a queue is shown once, however many znodes it has.
function owned({ places, places_page: placesPage, others, others_page: othersPage }) {
  const state = ({ what, holds, reads }) =>
    (holds === null ? "queues at" : !holds ? "waits for" : what === "election" ? "leads" : reads ? "reads" : "holds");
  const line = (word, path, isHeld, href) => el("p", {}, el("span", { class: isHeld ? "badge leads" : "badge" }, word), el("a", { class: "path", href }, pathText(path)));
  return placesPage.total + othersPage.total === 0 ? null : [
    el("div", { class: "owned" },
      places.map((each) => line(state(each), each.path, each.holds, addressOf("#locks", { text: `${each.path}/` }))), pager(placesPage)),
    el("div", { class: "owned" }, others.map((path) => line("znode", path, false, link(path))), pager(othersPage)),
  ];
}

// The client reports its host name and pid itself. The servers record its address, and keep it after it disconnects.
export function client(each, told) {
  const [address, remark] = each.client ? [each.client, `at\u00a0replica\u00a0${each.replica}`]
    : each.address ? [each.address, "last seen"] : ["", told.unlisted.length ? "not known" : "not connected"];
  return [
    address && [el("span", { class: "path" }, address), " "], el("span", { class: "note" }, remark),
    (each.host || each.pid) && [" ", el("p", { class: "note" }, [each.host, each.pid && `pid ${each.pid}`].filter(Boolean).join(", "))],
  ];
}

export const unlisted = (told) => told.unlisted.length > 0 && el("p", { class: "warning" },
  `The clients of replica ${told.unlisted.join(", ")} are not shown: that replica does not serve, cannot be reached, or lacks cons in its four_letter_words.`);
