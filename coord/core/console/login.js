// Signing in and out. A login counts only once the replica has accepted it, and a refused one is never sent again.

import { el, prose, show, signIn, tryLogin, user } from "/console/drawing.js";

const WRONG = "The user name or the password is wrong. Check both, or ask a super user for a new password.";
const ENDED = "You were signed out, because your password is no longer valid. Sign in again.";
const UNVERIFIED = "The replica cannot verify this login. It counts only where an ACL has the same name and password.";

const place = document.querySelector("#user");
const reloaded = document.querySelector("#reloaded");
let verdict = ""; // what the replica said of the login at first: see `LoginVerdict` in grants.py

// The page's frame sets this. It runs after the user has changed.
export const changed = { tell: (_hasLeft) => {} };

// These outlast a reload, and all pages in the history of one tab share them. A browser may refuse to store them.
const stored = (() => {
  try {
    return sessionStorage ?? {};
  } catch {
    return {};
  }
})();

// How many logins have ended in this tab.
export const signOuts = () => Number(stored.signOuts ?? 0);
const noteEnd = () => Object.assign(stored, { isSignedIn: "", signOuts: signOuts() + 1 });

// Draw the form of a page that has just loaded. Return whether the loading has ended a login.
export function begin() {
  const hasEnded = Boolean(stored.isSignedIn);
  if (hasEnded) noteEnd();
  reloaded.hidden = !hasEnded;
  drawForm();
  return hasEnded;
}

// The browser may keep a page in its memory, with the password, and show it again on Back.
addEventListener("pageshow", ({ persisted }) => {
  if (!persisted || !(user.name || stored.isSignedIn)) return;
  leave();
  reloaded.hidden = false;
});

function closeForm() {
  const form = place.querySelector("details[open]");
  if (!form) return;
  if (form.contains(document.activeElement)) form.querySelector("summary").focus();
  form.querySelector("[name=password]").value = "";
  form.open = false;
}

addEventListener("keydown", ({ key }) => key === "Escape" && closeForm());
const closeIfOutside = (event) => event.composedPath().includes(place) || closeForm();
addEventListener("pointerdown", closeIfOutside);
// Only a click without a pointer: a selection that begins in a field may end outside the form.
addEventListener("click", (event) => event.detail === 0 && closeIfOutside(event));

// Sign out if an answer says that the login is no longer what it was.
export function recheck({ login }) {
  if (user.name && login !== verdict && (login === "wrong" || (login === "unknown" && verdict === "verified"))) leave(ENDED);
}

function enter(name, password, given) {
  verdict = given;
  stored.isSignedIn = "yes";
  reloaded.hidden = true;
  signIn(name, password);
  place.replaceChildren(el("div", { class: "forms" },
    verdict !== "verified" && el("span", { class: "note", title: UNVERIFIED }, "not verified"),
    el("button", { onclick: () => leave() }, `Sign out ${name}`)));
  changed.tell(false);
}

function leave(reason) {
  signIn("", "");
  noteEnd();
  drawForm(reason);
  changed.tell(true);
}

function drawForm(reason) {
  const name = el("input", { name: "user", placeholder: "User", "aria-label": "User", autocomplete: "username", autocapitalize: "off", required: true });
  const password = el("input", { name: "password", type: "password", placeholder: "Password", "aria-label": "Password", autocomplete: "current-password" });
  const button = el("button", { class: "primary" }, "Sign in");
  const refusal = el("p", { class: "warning bad", role: "alert", hidden: !reason }, reason);
  const anyway = el("button", { type: "button", hidden: true, title: UNVERIFIED }, "Use this login for ACLs only");
  const refuse = (text) => {
    show(refusal, prose(text));
    refusal.hidden = false;
    place.querySelector("details").open = true; // the user may have closed it meanwhile
    password.value = "";
    password.focus();
  };
  async function submit(event) {
    event.preventDefault();
    const given = [name.value.trim(), password.value];
    refusal.hidden = anyway.hidden = button.disabled = true;
    try {
      const login = await tryLogin(...given);
      if (login === "verified" || login === "unchecked") return enter(...given, login);
      refuse(login === "unknown" ? `the ensemble has no user ${given[0]}. Check the name, or ask a super user` : WRONG);
      anyway.hidden = login !== "unknown";
      anyway.onclick = () => enter(...given, login);
    } catch (error) {
      refuse(error.message);
    }
    button.disabled = false;
  }
  place.replaceChildren(el("details", { open: Boolean(reason) }, el("summary", {}, "Sign in"),
    el("form", { onsubmit: submit }, name, password, button, refusal, anyway)));
}
