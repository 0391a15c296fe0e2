// Sessions: where each is connected, and the ephemeral znodes that end with it.

import { ask, count, counted, duration, el, show, table } from "/console/drawing.js";
import { link } from "/console/tree.js";

export const title = "Sessions";
export const everyMs = 2000;

export async function draw(root) {
  const told = await ask("sessions");
  const rest = told.count - told.sessions.length;
  show(root,
    el("div", {},
      el("p", { class: "verdict" }, `${counted(told.count, "session")}, ${counted(told.ephemerals, "ephemeral znode")}`),
      el("p", { class: "note" }, `The clients of replica ${told.replica} have ${counted(told.watches, "watch", "watches")} on ${counted(told.watched_paths, "path")}.`)),
    unlisted(told),
    told.sessions.length > 0 && el("section", { class: "card" },
      table(["Session", "Client", "Timeout#", "Requests#", "Ephemerals"], told.sessions.map((each) => [{ "data-key": each.id },
        el("span", { class: "path" }, each.id), client(each, told),
        each.timeout_ms && duration(each.timeout_ms), each.requests && count(each.requests), owned(each)]))),
    rest > 0 && el("p", { class: "note" }, `and ${counted(rest, "more session")}`),
    told.is_cut_off && el("p", { class: "note" }, "Some ephemeral znodes are neither listed nor counted for their sessions."));
}

const owned = (session) => (session.count === 0 ? null : el("div", { class: "path owned" },
  session.ephemerals.map((path) => el("a", { href: link(path) }, path)),
  session.count > session.ephemerals.length && el("span", { class: "note" }, `and ${count(session.count - session.ephemerals.length)} more`)));

export const client = (each, told) => (each.client
  ? [el("span", { class: "path" }, each.client), " ", el("span", { class: "note" }, `at\u00a0replica\u00a0${each.replica}`)]
  : el("span", { class: "note" }, told.unlisted.length ? "not known" : "not connected"));

export const unlisted = (told) => told.unlisted.length > 0 && el("p", { class: "warning" },
  `The clients of replica ${told.unlisted.join(", ")} are not known: it does not serve, cannot be reached, or does not allow the word cons.`);
