// The ensemble: who leads, what is wrong and what to do, each replica, and the recent past.

import { ask, bytes, coded, count, counted, el, places, prose, show, table } from "/console/drawing.js";
import * as timeline from "/console/timeline.js";

const RATE_S_MAX = 15; // an average since an earlier visit of this view would show writes that have long stopped

const seen = new Map(); // replica -> its counters in the last answer, and their rates
let clicked = null;
let chosen = null; // the replica that was clicked, else the leader

export const title = "Ensemble";
export const everyMs = 1000;

export async function draw(root) {
  const [told] = await Promise.all([ask("ensemble"), timeline.refresh()]);
  told.members.forEach(measure);
  const ids = told.members.map((member) => member.id);
  const choose = (id = clicked) => {
    clicked = id;
    chosen = [clicked, told.leader, told.replica, ...ids].find((each) => ids.includes(each));
    render(root, told, choose);
  };
  choose();
}

// Derive rates from two answers of one process.
function measure(member) {
  const before = seen.get(member.id);
  if (before && before.uptime_ms === member.uptime_ms) return;
  const seconds = before ? (member.uptime_ms - before.uptime_ms) / 1000 : 0;
  const rate = (name) => Math.max(0, member[name] - before[name]) / seconds;
  const rates = seconds > 0 && seconds <= RATE_S_MAX && member.mode !== null && before.mode !== null
    ? { zxid: rate("zxid"), requests: rate("requests"), syncs: rate("log_syncs"), ms: rate("log_syncs_ms") }
    : null;
  seen.set(member.id, { ...member, rates });
}

function render(root, told, choose) {
  const member = told.members.find((each) => each.id === chosen);
  show(root,
    summary(told),
    el("section", { class: "card replicas live", "aria-label": "Replicas" },
      el("div", {}, replicas(told, choose),
        member && el("div", { class: "without", "aria-live": "polite" },
          el("h2", {}, `If replica ${member.id} died now`), el("p", {}, member.without))),
      drawing(told, choose)),
    timeline.charts(told, choose),
    el("div", { class: "columns" },
      el("section", { class: "card wide" }, timeline.events(told)),
      el("section", { class: "card" }, el("h2", {}, "State"), figures(told)),
      el("section", { class: "card" },
        el("h2", {}, "Quorums ", el("code", {}, told.quorums.text)),
        quorums(told.quorums, told.members))),
    sites(told.sites, told.members));
}

// The findings and warnings are those of `coord status`.
function summary(told) {
  const health = !told.leader ? "down" : told.is_well && !told.warnings.length ? "well" : "unwell";
  const headline = health === "down" ? "Writes have stopped." : health === "well" ? "All is well."
    : told.is_well ? `The ensemble works, with ${counted(told.warnings.length, "warning")}.` : "The ensemble needs attention.";
  return el("section", { class: `card summary live ${health}` },
    el("p", { class: "verdict" }, headline, " ", told.leader ? `Replica ${told.leader} leads.` : "No replica leads."),
    el("ul", { class: "findings" }, told.findings.map((text) => el("li", {}, prose(text)))),
    told.warnings.map((text) => el("p", { class: "warning" }, coded(text))));
}

function role(member, told) {
  if (!member.is_heard) return "does not answer";
  if (member.id === told.leader) return "leader";
  if (member.is_behind) return `${member.role}, behind`;
  if (member.mode === null) return member.role;
  if (!member.serves) return member.mode === "read-only" ? "read-only, no leader" : "no leader";
  return member.is_voter && !member.counts ? `${member.mode}, no vote` : member.mode;
}

function lag(member) {
  if (!(member.lag_ms >= 1000)) return member.lag && count(member.lag);
  const age = `${Math.floor(member.lag_ms / 1000)} s`;
  return member.lag === null ? age : `${count(member.lag)} (${age})`;
}

function replicas(told, choose) {
  const heads = ["Replica", "Role", "Lag#", "Writes/s#", "Requests/s#", "Flushes/s#", "Flush ms#", "Clients#"];
  return table(heads, told.members.map((member) => {
    const { rates } = seen.get(member.id);
    const isWell = member.is_heard && !member.is_behind && (member.serves || member.mode === null);
    return [{ "data-key": member.id, class: member.mode === null && "silent", onclick: () => choose(member.id) },
      [el("button", { "aria-pressed": String(member.id === chosen) }, member.id),
        el("span", { class: "address" }, member.client_address || member.peer_address)],
      el("span", { class: `badge ${member.id === told.leader ? "leads" : isWell ? "" : "bad"}` }, role(member, told)),
      lag(member),
      rates && count(rates.zxid), rates && count(rates.requests), rates && count(rates.syncs),
      rates?.syncs ? (rates.ms ? (rates.ms / rates.syncs).toFixed(1) : "< 1") : null,
      member.clients && count(member.clients)];
  }));
}

function drawing(told, choose) {
  const at = places(told.members.map((member) => member.id), 78);
  const from = at.get(told.leader);
  const isWriting = seen.get(told.leader)?.rates?.zxid > 0;
  const links = told.members.filter((member) => from && member.id !== told.leader).map((member) => {
    const [x, y] = at.get(member.id);
    const follows = member.mode === null ? member.is_heard : member.serves || member.is_behind;
    return el("g", { "data-key": `link ${member.id}` },
      el("line", { class: follows ? "link" : "link cut", x1: from[0], y1: from[1], x2: x, y2: y }),
      isWriting && follows && el("line", { class: "flow", x1: from[0], y1: from[1], x2: x, y2: y }));
  });
  const circles = told.members.map((member) => {
    const [x, y] = at.get(member.id);
    const kind = [member.is_heard ? "" : "gone", member.id === told.leader ? "leads" : "",
      member.is_voter ? "" : "observes", member.id === chosen ? "chosen" : ""].join(" ");
    return el("g", { "data-key": member.id, class: `replica ${kind}`, transform: `translate(${x} ${y})`, onclick: () => choose(member.id) },
      el("title", {}, `Replica ${member.id}: ${role(member, told)}`),
      el("circle", { r: 19 }), el("text", { dy: "0.35em" }, String(member.id)));
  });
  return el("svg", { class: "drawing", viewBox: "-110 -110 220 220", role: "img",
    "aria-label": `${told.members.length} replicas; the table says the same` }, links, circles);
}

function sites({ site_of, leader_sites, round_trips_ms, unlinked, site_loss }, members) {
  const ids = members.map((member) => member.id);
  const silent = members.filter((member) => !member.is_heard).map((member) => member.id);
  const hasSites = ids.some((id) => site_of[id]);
  const time = (ms) => (ms === undefined ? null : `${ms || "< 1"} ms`);
  const cell = (from, to) => {
    if (unlinked.includes(`${from}_${to}`)) return el("span", { class: "badge bad" }, "no link");
    return silent.includes(from) || silent.includes(to) ? null : time(round_trips_ms[`${from}_${to}`]);
  };
  return (hasSites || ids.length > 1) && el("section", { class: "card sites" },
    el("h2", {}, hasSites ? "Sites and round trips" : "Round trips"),
    table(["Replica", ...ids.map((id) => `To ${id}#`)], ids.map((from) => [{},
      site_of[from] ? `${from} in ${site_of[from]}` : String(from),
      ...ids.map((to) => cell(from, to))])),
    leader_sites.length > 0 && el("p", {}, `Leader sites, in order of preference: ${leader_sites.join(", ")}.`),
    site_loss.map((text) => el("p", {}, prose(text))));
}

function figures(told) {
  const watches = told.members.reduce((sum, member) => sum + (member.watches ?? 0), 0);
  const rows = [
    ["Znodes", count(told.znodes)], ["Paths and data", bytes(told.bytes)], ["Sessions", count(told.sessions)],
    ["Ephemeral znodes", count(told.ephemerals)], ["Watches", count(watches)],
    ["Epoch", count(told.epoch.round)], ["Committed entries", count(told.committed)],
  ];
  return el("dl", {}, rows.map(([name, value]) => [el("dt", {}, name), el("dd", {}, value)]));
}

// Each row is a smallest quorum, each column a replica.
export function quorums({ replication, election }, members) {
  const isOne = JSON.stringify(replication) === JSON.stringify(election);
  return el("div", { class: "quorums" }, isOne
    ? side("Commit a write, and elect a leader", replication, members)
    : [side("Commit a write", replication, members), side("Elect a leader", election, members)],
  el("p", { class: "note" }, "Each row of dots is one quorum."));
}

function side(what, { count: total, sets }, members) {
  const voters = members.filter((member) => member.is_voter);
  const counts = new Set(voters.filter((member) => member.counts).map((member) => member.id));
  const more = total - sets.length;
  return el("figure", {},
    el("figcaption", {}, what),
    el("table", { class: "dots" },
      el("thead", {}, el("tr", {}, voters.map((member) => el("th", { scope: "col" }, String(member.id))))),
      el("tbody", {}, sets.map((quorum) => {
        const isThere = quorum.every((id) => counts.has(id));
        return el("tr", { class: isThere ? "" : "missing", title: `${quorum.join(", ")}${isThere ? "" : ": not available"}` },
          voters.map((member) => el("td", {}, quorum.includes(member.id) ? "●" : "·")));
      }))),
    more > 0 && el("p", { class: "note" }, `and ${total < 1000 ? more : "many"} more`));
}
