// The page's frame: it draws the chosen view, and starts afresh when the user changes. A hidden page asks nothing.

import { AbandonedError, RefusedError, SilenceError, ask, el, heard, prose, show } from "/console/drawing.js";
import * as editor from "/console/editor.js";
import * as ensemble from "/console/ensemble.js";
import * as locks from "/console/locks.js";
import * as login from "/console/login.js";
import { noteNavigation, settle } from "/console/paging.js";
import * as readers from "/console/readers.js";
import * as sessions from "/console/sessions.js";
import * as simulator from "/console/simulator.js";
import * as staleness from "/console/staleness.js";
import * as top from "/console/top.js";
import * as tree from "/console/tree.js";
import * as users from "/console/users.js";

const VIEWS = { ensemble, tree, locks, readers, sessions, top, users, simulator };
const RETRY_MS = 2000;
const PROBE_MS = 3000;

const main = document.querySelector("main");
let timer = 0;
let shown = "";
let root = null;
let hasUsers = false;

// Split the address behind "#" into a view and its argument, as in "#tree/a/path".
const place = () => {
  const [, name, rest] = /^#?([a-z]*)(.*)$/s.exec(location.hash);
  return Object.hasOwn(VIEWS, name) ? { name, rest } : { name: "ensemble", rest: "" };
};

// A page cannot delete entries of the browser's history. So each entry is stamped, and loses its path or
// filter when it is visited after a sign-out.
function guardAddress() {
  const stamp = history.state?.signOuts;
  if (stamp === undefined) stampAddress();
  else if (stamp !== login.signOuts()) clearAddress();
}

const stampAddress = () => history.replaceState({ ...history.state, signOuts: login.signOuts() }, "");

function clearAddress() {
  const { name } = place();
  history.replaceState({ signOuts: login.signOuts() }, "", `#${name === "users" ? "ensemble" : name}`);
}

async function draw() {
  clearTimeout(timer);
  guardAddress();
  if (document.visibilityState === "hidden") return;
  const { name, rest } = place();
  const view = VIEWS[name];
  if (shown !== name) open(name);
  const target = root;
  let waitMs = view.everyMs;
  // A view may wait a minute for a long answer. A quick request tells meanwhile whether the replica is there.
  const probes = view.everyMs && setInterval(() => ask("login", {}, PROBE_MS).catch(() => {}), PROBE_MS);
  markAge();
  try {
    await view.draw(target, rest, draw);
    if (target === root) staleness.noteDrawn();
    if (target === root && rest === place().rest) settle();
  } catch (error) {
    waitMs = RETRY_MS;
    const isLoading = !(error instanceof AbandonedError) && target.querySelector(".loading");
    if ((error instanceof RefusedError || isLoading) && target === root) {
      show(target, el("p", { class: "card bad live" }, prose(error.message)));
      staleness.noteEmptied();
    }
    if (![AbandonedError, RefusedError, SilenceError].some((kind) => error instanceof kind)) console.error(error);
  }
  clearInterval(probes);
  markAge();
  if (waitMs && target === root) {
    clearTimeout(timer);
    timer = setTimeout(draw, waitMs);
  }
}

function open(name) {
  shown = name;
  staleness.noteEmptied();
  document.title = `coord: ${VIEWS[name].title}`;
  root = el("div", { class: `view ${name}` }); // a late answer draws on the previous element
  main.replaceChildren(staleness.banner, root);
  drawViews();
}

function drawViews() {
  const offered = Object.entries(VIEWS).filter(([each]) => each !== "users" || each === shown || hasUsers);
  show(document.querySelector("nav"), offered.map(([each, { title }]) =>
    el("a", { href: `#${each}`, "aria-current": each === shown ? "page" : null }, title)));
}

const markAge = () => shown && staleness.mark(VIEWS[shown]);

// This waits for no answer, so that it works while the replica is down too.
login.changed.tell = (hasLeft) => {
  if (hasLeft) clearAddress();
  hasUsers = false;
  editor.discard();
  open(place().name);
  draw();
};

heard.tell = (told) => {
  staleness.noteAnswer(told);
  editor.noteAnswer(told);
  hasUsers = Boolean(told.has_users);
  drawViews();
  login.recheck(told);
};

heard.miss = staleness.noteSilence;

if (login.begin() && history.state?.signOuts === login.signOuts() - 1) stampAddress(); // a reload keeps the user's place
addEventListener("popstate", guardAddress); // this precedes hashchange, whose listeners read the address
addEventListener("hashchange", () => {
  guardAddress(); // first, or a former user's filter would appear in the box
  noteNavigation();
  draw();
});
document.addEventListener("visibilitychange", () => {
  staleness.noteReturn();
  draw();
});
setInterval(() => {
  guardAddress(); // a view may have replaced the entry, and its stamp
  markAge();
}, 1000);
draw();
