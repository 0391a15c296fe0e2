// The readers of configurations: which release each uses, and which it refuses.

import { ask, count, counted, el, partial, show, table, time } from "/console/drawing.js";
import { pager, query } from "/console/paging.js";
import { pathLink } from "/console/tree.js";

export const title = "Readers";
export const everyMs = 2000;
export const patienceMs = 10000; // a replica takes seconds to search very many znodes

const BADGES = { uses: ["leads", "up to date"], refuses: ["bad", "refuses"], behind: ["", "behind"], unknown: ["note", "unknown"] };
const LIMITS = {
  grants: "Access is closed, so the console lists and counts only the readers of configurations that you have a grant to read. ACLs apply too.",
  acls: "ACLs can hide what a reader reports.",
};

export async function draw(root) {
  const address = location.hash;
  const told = await ask("readers", query(), 55000);
  if (address !== location.hash) return;
  const counts = Object.fromEntries(Object.keys(BADGES).map((word) =>
    [word, told.configurations.reduce((total, each) => total + each.counts[word], 0)]));
  const nothing = told.limited_by === "grants" ? "No reader is visible to you." : "No program reports the configuration that it uses.";
  show(root,
    partial(told, LIMITS, counts.unknown > 0),
    el("p", { class: "verdict" }, told.page.total > 0 ? [summary(counts), told.more > 0 && " on this page"] : nothing),
    el("p", { class: "note" }, "A reader is a program that follows a configuration, and reports the release that it uses: zk.config(…, name=…), or coord config fetch --follow."),
    told.configurations.map((each) => el("section", { class: "card", "data-key": each.path }, drawn(each))),
    pager(told.page),
    told.is_cut_off && el("p", { class: "note" }, "Readers may be missing: there are more ephemeral znodes than the console reads."));
}

const total = (counts) => Object.values(counts).reduce((sum, each) => sum + each);
const summary = (counts) => `${counted(total(counts), "reader")}: ${Object.entries(BADGES)
  .filter(([word]) => counts[word]).map(([word, [, text]]) => `${count(counts[word])} ${word === "refuses" ? "refusing" : text}`).join(", ")}`;
const code = (text) => (text ? el("span", { class: "path" }, text) : null);

function drawn({ path, release, counts, readers, page }) {
  const reasons = new Map();
  for (const each of readers.filter(({ refused }) => refused)) {
    const problems = each.problems.join("\n");
    reasons.set(problems, [...(reasons.get(problems) ?? []), each]);
  }
  return [
    el("div", { class: "heading" },
      el("h2", {}, pathLink(path)),
      release && el("p", { class: "note" }, "release ", code(release))),
    table(["Reader", "State", "Uses", "Refused", "Since", "Process"], readers.map((each) => [{},
      code(each.name),
      el("span", { class: `badge ${BADGES[each.standing][0]}` }, BADGES[each.standing][1]),
      code(each.using),
      code(each.refused),
      each.since ? time(each.since, true) : null,
      each.host && each.pid ? code(`pid ${each.pid} on ${each.host}`) : null])),
    [...reasons].map(([problems, some]) => el("div", { class: "reason" },
      el("p", { class: "note" }, `Why ${some[0].name}${some.length > 1 ? ` and ${count(some.length - 1)} more refuse` : " refuses"}:`),
      el("pre", {}, problems))),
    pager(page),
    counts.unknown > 0 && el("p", { class: "note" }, "A state is unknown if you may not read the report or the whole configuration, or if that has over 5,000 znodes or 16 MiB."),
  ];
}
