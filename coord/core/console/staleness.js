// Marks the page when its data may be stale, and says since when. A view needs to do nothing for that.
//
// The whole view fades. A card with the class "live" keeps its colour for as long as the replica answers.

import { duration, el, ifOtherConsoles, show, time } from "/console/drawing.js";

const OVERDUE_AFTER_MS = 3500; // beyond a view's interval; a replica waits up to 2 s for the others
const RETURN_MS = 1000; // a hidden page asks nothing, so on its return the replica gets this long to answer
const JITTER_MS = 2000; // each answer dates the same moment a little differently

export const banner = el("p", { id: "old", role: "alert", hidden: true });

const replica = { id: 0, trouble: "", currentAt: null, isSilent: false };
let drawn = null; // when the view was drawn, and when the replica's data were current by then
let returnedAt = 0;

export function noteAnswer({ replica: id, serving, is_behind: isBehind, stale_ms: staleMs }) {
  const trouble = isBehind ? "is behind" : serving ? "" : "has no leader";
  const at = typeof staleMs === "number" ? Date.now() - staleMs : null;
  const isSameMoment = trouble && replica.trouble && at && Math.abs(at - replica.currentAt) < JITTER_MS;
  Object.assign(replica, { id, trouble, currentAt: isSameMoment ? replica.currentAt : at, isSilent: false });
}

export const noteSilence = () => { replica.isSilent = true; };
export const noteDrawn = () => { drawn = { at: Date.now(), currentAt: replica.currentAt }; };
export const noteEmptied = () => { drawn = null; };
export const noteReturn = () => { returnedAt = Date.now(); };

// A view with `everyMs` 0 shows nothing of the ensemble.
export function mark({ everyMs, patienceMs = 0 }) {
  const isOverdue = drawn && Date.now() - drawn.at > everyMs + patienceMs + OVERDUE_AFTER_MS && Date.now() - returnedAt > RETURN_MS;
  const isLost = everyMs > 0 && (replica.isSilent || isOverdue);
  const state = document.querySelector("#state");
  state.className = isLost || replica.trouble ? "bad" : "";
  show(state, everyMs > 0 && (isLost ? "no answer" : replica.id && `replica ${replica.id} ${replica.trouble || "serves"}`));
  banner.hidden = !everyMs || !(isLost || replica.trouble);
  banner.className = isLost ? "warning bad" : "warning";
  show(banner, isLost ? lost() : troubled());
}

const name = () => (replica.id ? `Replica ${replica.id}` : "This replica");
const moment = (ms) => [time(ms, true), `, ${duration(Math.max(1000, Date.now() - ms))} ago`];

const lost = () => [
  `${name()} does not answer. `,
  drawn && ["This page is from ", moment(drawn.at), ". "],
  drawn?.currentAt && drawn.at - drawn.currentAt > JITTER_MS && ["Its data may be stale since ", moment(drawn.currentAt), ". "],
  ifOtherConsoles("Try the console of another replica."),
];

const troubled = () => [
  `${name()} ${replica.trouble}, so its znodes, locks and sessions may be stale `,
  replica.currentAt ? ["since ", moment(replica.currentAt), "."] : "since before it started.",
];
