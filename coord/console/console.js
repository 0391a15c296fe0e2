// The page's frame: it draws the chosen view, and marks answers that are old. A hidden page asks nothing.

import { RefusedError, SilenceError, duration, el, heard, sentence, show, signIn, time, user } from "/console/drawing.js";
import { rights } from "/console/editor.js";
import * as ensemble from "/console/ensemble.js";
import * as locks from "/console/locks.js";
import * as readers from "/console/readers.js";
import * as sessions from "/console/sessions.js";
import * as simulator from "/console/simulator.js";
import * as top from "/console/top.js";
import * as tree from "/console/tree.js";
import * as users from "/console/users.js";

const VIEWS = { ensemble, tree, locks, readers, sessions, top, users, simulator };
const RETRY_MS = 2000;
const OLD_AFTER_MS = 3500; // beyond a view's interval; a replica waits up to 2 s for the others
const RETURN_MS = 1000; // a hidden page asks nothing, so on its return the replica gets this long to answer

const main = document.querySelector("main");
const old = el("p", { id: "old", role: "alert", hidden: true });
const last = { replica: 0, serving: true, isBehind: false, drawnAt: 0, returnedAt: 0, isMissed: false, hasUsers: false };
let timer = 0;
let shown = "";
let root = null;

// Split the address behind "#" into a view and its argument, as in "#tree/a/path".
const place = () => {
  const [, name, rest] = /^#?([a-z]*)(.*)$/s.exec(location.hash);
  return Object.hasOwn(VIEWS, name) ? { name, rest } : { name: "ensemble", rest: "" };
};

async function draw() {
  clearTimeout(timer);
  if (document.visibilityState === "hidden") return;
  const { name, rest } = place();
  const view = VIEWS[name];
  if (shown !== name) {
    shown = name;
    last.drawnAt = 0;
    document.title = `coord: ${view.title}`;
    root = el("div", { class: `view ${name}` }); // a late answer draws on the previous element
    main.replaceChildren(old, root);
  }
  drawViews();
  const target = root;
  let waitMs = view.everyMs;
  markAge();
  try {
    await view.draw(target, rest, draw);
    if (target === root) last.drawnAt = Date.now();
  } catch (error) {
    waitMs = RETRY_MS;
    if (error instanceof RefusedError && !last.isMissed) {
      show(target, el("p", { class: "card bad" }, sentence(error.message)));
      last.drawnAt = 0;
    } else if (!(error instanceof RefusedError || error instanceof SilenceError)) console.error(error);
  }
  markAge();
  if (waitMs && target === root) {
    clearTimeout(timer);
    timer = setTimeout(draw, waitMs);
  }
}

function drawViews() {
  const offered = Object.entries(VIEWS).filter(([each]) => each !== "users" || each === shown || last.hasUsers);
  show(document.querySelector("nav"), offered.map(([each, { title }]) =>
    el("a", { href: `#${each}`, "aria-current": each === shown ? "page" : null }, title)));
}

// Say when the page may no longer be true: its replica is silent, or has no leader.
function markAge() {
  const { everyMs, patienceMs = 0 } = VIEWS[shown] ?? {};
  const ageMs = Date.now() - last.drawnAt;
  const isOverdue = ageMs > everyMs + patienceMs + OLD_AFTER_MS && Date.now() - last.returnedAt > RETURN_MS;
  const isSilent = last.isMissed || (everyMs > 0 && last.drawnAt > 0 && isOverdue);
  const name = last.replica ? `Replica ${last.replica}` : "This replica";
  const state = document.querySelector("#state");
  const trouble = last.isBehind ? "is behind" : last.serving ? "" : "has no leader";
  state.className = isSilent || trouble ? "bad" : "";
  show(state, isSilent ? "no answer" : last.replica && `replica ${last.replica} ${trouble || "serves"}`);
  old.hidden = !everyMs || (!isSilent && !trouble);
  old.className = isSilent ? "warning bad" : "warning";
  show(old, isSilent
    ? [`${name} does not answer. `, last.drawnAt && ["This page is from ", time(last.drawnAt, true), `, ${duration(ageMs)} ago. `],
      "Try the console of another replica."]
    : `${name} ${trouble}, so its znodes, locks and sessions may be old.`);
}

function drawUser() {
  const become = (name, password) => {
    signIn(name, password);
    drawUser();
    draw();
  };
  const submit = (event) => {
    event.preventDefault();
    become(event.target.elements.user.value, event.target.elements.password.value);
  };
  show(document.querySelector("#user"), user.name
    ? el("button", { onclick: () => become("", "") }, `Sign out ${user.name}`)
    : el("details", {}, el("summary", {}, "Sign in"), el("form", { onsubmit: submit },
      el("input", { name: "user", placeholder: "User", "aria-label": "User", autocomplete: "username", required: true }),
      el("input", { name: "password", type: "password", placeholder: "Password", "aria-label": "Password", autocomplete: "current-password" }),
      el("button", { class: "primary" }, "Sign in"))));
}

heard.tell = ({ replica, serving, is_behind, has_editors, may_edit, anybody_edits, has_history, has_users }) => {
  Object.assign(last, { replica, serving, isBehind: is_behind, isMissed: false, hasUsers: has_users });
  drawViews();
  Object.assign(rights, { has_editors, may_edit, anybody_edits, has_history });
};

heard.miss = () => {
  last.isMissed = true;
};

drawUser();
addEventListener("hashchange", draw);
document.addEventListener("visibilitychange", () => {
  last.returnedAt = Date.now();
  draw();
});
setInterval(markAge, 1000);
draw();
