// A group of `coord failover`, with the rows and the advice of its `status`.

import { coded, el, table } from "/console/drawing.js";
import { link } from "/console/tree.js";

const BADGES = { primary: "badge leads", sick: "badge bad", unfenced: "badge bad" };

export const failover = (group) => el("section", { class: "card failover", "data-key": `failover ${group.path}` },
  el("div", { class: "heading" },
    el("h2", {}, el("a", { class: "path", href: link(group.path) }, group.path), " ", el("span", { class: "badge note" }, "fail-over")),
    group.primary ? el("p", { class: "note" }, `primary ${group.primary}, token ${group.token}`) : el("p", { class: "bad" }, "no primary")),
  group.members.length > 0 && table(["Copy", "State", "Position#", "Host", "Why"], group.members.map((each) => [{ "data-key": each.data },
    el("span", { class: "path" }, each.data), el("span", { class: BADGES[each.state] ?? "badge" }, each.state), each.position, each.host, each.why || null])),
  group.voters && el("p", { class: "note" }, `Voters: ${group.voters.join(", ")}`),
  group.advice && el("p", { class: "warning" }, coded(group.advice)),
  group.has_unreadable && el("p", { class: "warning" }, "An ACL hides the reports of some sidecars from you, so their copies may wrongly appear absent or unfenced."));
