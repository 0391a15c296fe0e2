// Editing a znode, in a dialog: each write shows first what it would change.

import { HIDDEN, SilenceError, ask, count, counted, el, post, sentence, time, user } from "/console/drawing.js";

export const rights = { has_editors: false, may_edit: false, anybody_edits: false, has_history: false }; // of the last answer

const dialog = document.querySelector("dialog");
let turn = 0; // an answer for an earlier step, or a closed dialog, is dropped
let redraw = () => {};
dialog.onclose = () => {
  if (!dialog.open) turn++; // the event comes late: the dialog may be open again
  redraw();
};

// The buttons for a znode; `znode` is null if it does not exist.
export function buttons(path, znode, again) {
  redraw = again;
  if (!rights.may_edit && !rights.anybody_edits) return rights.has_editors && znode && el("p", { class: "note" },
    user.name ? `${user.name} is not in console_editors, or the password is wrong.` : "Sign in to edit.");
  const button = (name, begin) => el("button", { onclick: () => {
    step(name, path, el("p", { class: "note" }, "Loading …"));
    attempt(() => begin(path));
  } }, name);
  return el("div", { class: "forms" },
    znode ? button("Edit", edit) : button("Create", () => create(path, false)),
    znode && znode.kind !== "ephemeral" && button("New child", () => create(path, true)),
    rights.has_history && button("History", history), znode && path !== "/" && button("Delete", remove));
}

// A step of the dialog. An action is [name, function, class]; the function may return the next step.
function step(title, path, contents, actions = [], leave = "Cancel") {
  turn++;
  dialog.replaceChildren(
    el("h2", {}, `${title} `, el("span", { class: "path" }, path)),
    ...[contents].flat().filter(Boolean),
    el("p", { class: "warning bad", role: "alert", hidden: true }),
    el("div", { class: "forms" }, el("button", { onclick: () => dialog.close() }, leave), actions.filter(Boolean).map(action)));
  if (!dialog.open) dialog.showModal();
}

const action = ([name, run, kind]) => el("button", { class: kind, "data-action": true, onclick: () => attempt(run) }, name);

async function attempt(run) {
  const mine = turn;
  const disable = (is) => dialog.querySelectorAll("[data-action]").forEach((each) => { each.disabled = is; });
  disable(true);
  try {
    const next = await run();
    if (mine === turn) next();
  } catch (error) {
    if (mine !== turn) return;
    const alert = dialog.querySelector("[role=alert]");
    alert.hidden = false;
    alert.replaceChildren(el("span", {}, error instanceof SilenceError
      ? "The replica does not answer. If this was a write, look at the znode before you repeat it." : sentence(error.message)));
    alert.scrollIntoView({ block: "nearest" });
    disable(false);
  }
}

async function edit(path) {
  let znode = await ask("znode", { path, whole: "" });
  const form = formOf(fromBase64(znode.data));
  const area = el("textarea", { spellcheck: "false", autocapitalize: "off", autocomplete: "off", "aria-label": "Data" });
  area.value = form.text;
  const wasJson = /^\s*[{[]/.test(form.text) && isJson(form.text);
  // The review is against the newest version, so that a second try shows what it would undo.
  async function toReview() {
    const edited = form.toBytes(area.value);
    if (edited.length >= 2 ** 20) throw new Error("the data is too long: a znode holds a little less than 1 MiB. Shorten it");
    const newest = await ask("znode", { path });
    if (newest.revision !== znode.revision) {
      znode = { ...newest, isOthers: true };
      throw new Error(`somebody has changed ${path} meanwhile. Review again to compare your text with theirs`);
    }
    return review({ path, seen: znode.revision, data: toBase64(edited) }, write,
      znode.isOthers && "Somebody changed this znode while you edited. Saving replaces their version.",
      wasJson && !isJson(area.value) && "The data was JSON, and the new data is not. Check it before you save.");
  }
  const write = () => {
    step("Edit", path, [area, form.note && el("p", { class: "note" }, form.note)], [["Review", toReview, "primary"]]);
    area.focus();
  };
  return write;
}

// Create the znode at a path, or one below it.
function create(path, isBelow) {
  const name = el("input", { name: "name", class: "path", placeholder: "Name, such as limits or web/limits", "aria-label": "Name", spellcheck: "false", autocapitalize: "off", autocomplete: "off" });
  const area = el("textarea", { class: "short", placeholder: "Data (optional)", "aria-label": "Data", spellcheck: "false", autocapitalize: "off", autocomplete: "off" });
  async function save() {
    const below = name.value.trim().replace(/^\/+|\/+$/g, "");
    if (isBelow && !below) throw new Error("give the new znode a name");
    const whole = isBelow ? `${path === "/" ? "" : path}/${below}` : path;
    await post("create", { path: whole, data: toBase64(new TextEncoder().encode(area.value)) });
    return () => {
      dialog.close();
      location.hash = `#tree${whole.split("/").map(encodeURIComponent).join("/")}`;
    };
  }
  name.onkeydown = ({ key }) => { if (key === "Enter") dialog.querySelector("[data-action]").click(); };
  return () => {
    step(isBelow ? "New znode below" : "Create", path,
      [isBelow && name, area, el("p", { class: "note" }, "The znode is persistent, and gets its parent’s ACL. Missing parents are created too.")],
      [["Create", save, "primary"]]);
    (isBelow ? name : area).focus();
  };
}

async function review(change, back, ...warnings) {
  const { difference } = await post("preview-save", change);
  const isChange = difference.length > 0 || !change.seen;
  const save = async () => {
    await post("save", change);
    return () => dialog.close();
  };
  return () => step("Review", change.path,
    [isChange ? lines(difference) : el("p", {}, "The data is unchanged, so there is nothing to save."), ...warnings.map((text) => text && el("p", { class: "warning" }, text))],
    [["Back", () => back], isChange && ["Save", save, "primary"]]);
}

async function remove(path) {
  const { paths, seen } = await post("preview-delete", { path });
  const confirm = async () => {
    await post("delete", { path, seen });
    return () => {
      dialog.close();
      location.hash = location.hash.replace(/\/+$/, "").replace(/[^/]*$/, "");
    };
  };
  return () => step("Delete", path, el("pre", { class: "data difference", tabindex: "0" }, paths.map((each) => el("del", {}, each))),
    [[`Delete ${counted(paths.length, "znode")}`, confirm, "primary bad"]]);
}

async function history(path) {
  const { events, older } = await post("history", { path });
  const revert = (zxid) => async () => {
    const now = await ask("znode", { path }).catch((error) => (error.status === 404 ? null : Promise.reject(error)));
    return review({ path, seen: now?.revision ?? "", zxid }, list, !now && "The znode is created again, with its last ACL.");
  };
  const gap = (event) => el("li", { class: "note" }, "Writes",
    event.since_ms && [" after ", time(event.since_ms)], event.until_ms && [" before ", time(event.until_ms)], ` are not known: ${event.gap}.`);
  const change = (event) => el("li", {},
    el("div", { class: "heading" },
      el("p", {}, event.version !== null && el("b", {}, `Version ${event.version} `), event.action,
        event.users.length > 0 && ` by ${event.users.join(", ")}`, event.address && ` from ${event.address}`,
        el("br"), el("span", { class: "note" }, time(event.time_ms))),
      event.zxid && action(["Revert to this", revert(event.zxid)])),
    lines(event.difference));
  const list = () => step("History of", path, [
    el("ul", { class: "versions" }, events.map((event) => (event.gap ? gap(event) : change(event)))),
    events.every((event) => event.gap) && el("p", {}, "The backup has no change of this znode."),
    older > 0 && el("p", { class: "note" }, `coord history shows ${count(older)} older changes.`),
  ], [], "Close");
  return list;
}

const lines = (difference) => difference.length > 0 && el("pre", { class: "data difference", tabindex: "0" },
  difference.map((line) => el({ "+": "ins", "-": "del" }[line[0]] ?? "span", { class: line[0] === "@" && "note" }, line)));

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// How data goes into a text area and back, byte for byte. A text area turns every line end into LF,
// and cannot hold what is no UTF-8. So all but plain text with one kind of line end is escaped.
function formOf(data) {
  const encode = (text) => new TextEncoder().encode(text);
  let text = null;
  try {
    text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
  } catch { /* binary */ }
  if (text !== null && text.search(HIDDEN) < 0) return { text, toBytes: encode };
  const withLf = text?.replaceAll("\r\n", "\n");
  if (text !== null && withLf.search(HIDDEN) < 0 && !/(?<!\r)\n/.test(text))
    return { text: withLf, toBytes: (edited) => encode(edited.replaceAll("\n", "\r\n")), note: "Lines end with CR LF, and are saved so." };
  const escaped = (bytes) => [...bytes].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  return {
    text: text === null
      ? latin1(data).replaceAll("\\", "\\\\").replace(/[^\n -~]/g, (letter) => escaped([letter.charCodeAt(0)]))
      : text.replaceAll("\\", "\\\\").replace(HIDDEN, (letter) => escaped(encode(letter))),
    toBytes: (edited) => bytesOf(latin1(encode(edited)).replace(/\\(\\|x[0-9a-f]{2})?/gi, (_all, code) => {
      if (!code) throw new Error("the text has a lone backslash: write \\\\ for a backslash, or \\xNN for a byte");
      return code === "\\" ? code : String.fromCharCode(parseInt(code.slice(1), 16));
    })),
    note: "This data is not plain text. \\xNN stands for one byte, and \\\\ for a backslash.",
  };
}

const latin1 = (data) => Array.from(data, (byte) => String.fromCharCode(byte)).join("");
const bytesOf = (text) => Uint8Array.from(text, (letter) => letter.charCodeAt(0));
const toBase64 = (data) => btoa(latin1(data));
export const fromBase64 = (text) => bytesOf(atob(text));
