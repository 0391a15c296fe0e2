// Sessions, busiest first: their users, where each is connected, what it holds, and the ephemeral znodes that end with it.

import { ask, count, counted, duration, el, partial, show, table } from "/console/drawing.js";
import { link } from "/console/tree.js";

export const title = "Sessions";
export const everyMs = 2000;
export const patienceMs = 10000; // a replica takes seconds to count very many znodes

const LIMITS = {
  grants: "Access is closed, so the console lists only your own sessions, and those with znodes that you have a grant to read. The totals count all clients.",
  require_auth: "This replica shows the users and rates of sessions only after a login (require_auth).",
};

export async function draw(root) {
  const told = await ask("sessions", {}, 55000);
  const rest = told.count - told.sessions.length;
  show(root,
    partial(told, LIMITS),
    el("div", {},
      el("p", { class: "verdict" }, `${counted(told.count, "session")}, ${counted(told.ephemerals, "ephemeral znode")}`),
      el("p", { class: "note" }, `The clients of replica ${told.replica} have ${counted(told.watches, "watch", "watches")} on ${counted(told.watched_paths, "path")}.`)),
    unlisted(told),
    told.sessions.length > 0 && el("section", { class: "card" },
      table(["Session", "Client", "Timeout#", "Requests#", "Reads/s#", "Writes/s#", "Owns"], told.sessions.map((each) => [{ "data-key": each.id },
        el("span", { class: "path" }, each.id), el("span", {}, each.user && [el("strong", {}, each.user), " from "], client(each, told)),
        each.timeout_ms && duration(each.timeout_ms), each.requests && count(each.requests),
        each.reads && count(each.reads), each.writes && count(each.writes), owned(each)]))),
    told.limited_by === "grants" ? told.sessions.length > 1 && el("p", { class: "note" }, "The busiest sessions come first, and a long list is cut off.")
      : rest > 0 && el("p", { class: "note" }, `and ${counted(rest, "more session")}; the busiest come first`),
    told.is_cut_off && el("p", { class: "note" }, "The console has not read all sessions and ephemeral znodes, so some are missing here."));
}

// A place in a queue is shown once, however many znodes it has.
function owned({ places, place_count: placeCount, others, other_count: otherCount }) {
  const state = ({ what, holds }) => (holds === null ? "queues at" : !holds ? "waits for" : what === "election" ? "leads" : "holds");
  const line = (word, path, isHeld, href) => el("p", {}, el("span", { class: isHeld ? "badge leads" : "badge" }, word), el("a", { class: "path", href }, path));
  const more = (number, noun, plural) => number > 0 && el("p", { class: "note" }, `and ${counted(number, noun, plural)}`);
  return placeCount + otherCount === 0 ? null : el("div", { class: "owned" },
    places.map((each) => line(state(each), each.path, each.holds, `#locks?${new URLSearchParams({ text: each.path })}`)),
    more(placeCount - places.length, "more hold or wait", "more holds or waits"),
    others.map((path) => line("znode", path, false, link(path))),
    more(otherCount - others.length, "more znode"));
}

export const client = (each, told) => (each.client
  ? [el("span", { class: "path" }, each.client), " ", el("span", { class: "note" }, `at\u00a0replica\u00a0${each.replica}`)]
  : el("span", { class: "note" }, told.unlisted.length ? "not known" : "not connected"));

export const unlisted = (told) => told.unlisted.length > 0 && el("p", { class: "warning" },
  `The clients of replica ${told.unlisted.join(", ")} are not shown: that replica does not serve, cannot be reached, or lacks cons in its four_letter_words.`);
