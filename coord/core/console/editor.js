// Editing a znode, in a dialog: each write shows first what it would change.

import { SilenceError, ask, coded, count, counted, el, pathText, perUser, post, prose, show, time, user } from "/console/drawing.js";
import { formOf, fromBase64, toBase64, toBytes } from "/console/text_form.js";

export { fromBase64 };

const NOT_CANCELLED = "The write was sent already, and cannot be cancelled.";
const NO_OUTCOME = "The replica does not answer. The write may have happened. It is safe to repeat it.";

const dialog = document.querySelector("dialog");
const rights = perUser(() => ({ isEditor: false, hasEditors: false, may: [] })); // of the last answer about a znode
let turn = 0; // an answer for an earlier step, or a closed dialog, is dropped
let redraw = () => {};
let writing = null; // the write that awaits its outcome
let hasTyped = () => false;

export function noteAnswer(told) {
  if (told.may) Object.assign(rights, { isEditor: told.may_edit || told.anybody_edits, hasEditors: told.has_editors, may: told.may });
}

// Close the dialog, and drop all that it holds.
export function discard() {
  turn++;
  writing = null;
  hasTyped = () => false;
  onbeforeunload = null;
  dialog.close();
  dialog.replaceChildren();
  redraw();
}

// The dialog stays open until the user has seen the outcome of a write.
function leave() {
  if (!writing) return discard();
  writing.wasLeft = true;
  say("status", `${NOT_CANCELLED} Waiting for its outcome …`);
}

function escape(event) {
  event.preventDefault();
  if (writing || !hasTyped()) leave();
  else say("status", "Your text is not saved. To discard it, press Cancel.");
}

// Have the browser ask before it reloads or leaves the page.
function askFirst(event) {
  if (writing || hasTyped()) event.preventDefault();
}

// A browser lets a page refuse only the first of several cancel events, so catch the key before that.
addEventListener("keydown", (event) => event.key === "Escape" && !event.isComposing && dialog.open && escape(event));
dialog.oncancel = escape;
dialog.onclose = () => {
  if (!dialog.open && dialog.firstChild) dialog.showModal(); // the browser has closed it all the same
};

// The buttons for a znode; `znode` is null if it does not exist.
export function buttons(path, znode, again) {
  redraw = again;
  if (!rights.isEditor) return rights.hasEditors && znode && el("p", { class: "note" },
    user.name ? `${user.name} is not in console_editors.` : "Sign in to edit.");
  const may = (what) => rights.may.includes(what);
  const button = (name, begin) => el("button", { onclick: () => {
    step(name, path, el("p", { class: "note loading" }, "Loading …"));
    attempt(() => begin(path));
  } }, name);
  return el("div", { class: "forms" },
    znode && !may("set") && el("span", { class: "note" }, user.name ? `${user.name} may not edit this znode.` : "Sign in to edit."),
    may("set") && button("Edit", edit), may("create") && button("Create", () => create(path, false)),
    may("add_child") && button("New child", () => create(path, true)),
    button("History", history), may("delete") && button("Delete", remove));
}

// A step of the dialog. An action is [name, function, class]; the function may return the next step.
function step(title, path, contents, actions = [], leaving = "Cancel") {
  turn++;
  dialog.replaceChildren(
    el("h2", {}, `${title} `, el("span", { class: "path" }, pathText(path))),
    ...[contents].flat().filter(Boolean),
    el("p", { class: "warning bad", role: "alert", hidden: true }),
    el("p", { class: "warning", role: "status", hidden: true }),
    el("div", { class: "forms" }, el("button", { onclick: leave }, leaving), actions.filter(Boolean).map(action)));
  onbeforeunload = askFirst;
  lock(false); // a field may return from an earlier step
  if (!dialog.open) dialog.showModal();
}

// Show a text in the dialog's "alert" or "status"; without a text, hide that.
function say(role, text) {
  const line = dialog.querySelector(`[role=${role}]`);
  line.hidden = !text;
  show(line, text && prose(text));
  if (text) line.scrollIntoView({ block: "nearest" });
}

const action = ([name, run, kind]) => el("button", { class: kind, "data-action": true, onclick: () => attempt(run) }, name);

// A step reads the fields before it asks the replica, so it would drop what is typed meanwhile.
function lock(isLocked) {
  for (const each of dialog.querySelectorAll("[data-action], [type=checkbox]")) each.disabled = isLocked;
  for (const each of dialog.querySelectorAll("input, textarea")) each.readOnly = isLocked;
}

async function attempt(run) {
  const mine = turn;
  lock(true);
  say("alert", "");
  try {
    const next = await run();
    if (mine === turn) next();
  } catch (error) {
    if (mine !== turn) return;
    dialog.querySelector(".loading")?.remove();
    say("status", "");
    say("alert", error.message);
    lock(false);
  }
}

// Post a write, and return the next step. `done` says what has happened, and `next` is the znode to show then.
async function write(place, change, done, next) {
  const mine = writing = { wasLeft: false };
  say("status", "Writing …");
  try {
    await post(place, change);
  } catch (error) {
    throw error instanceof SilenceError ? new Error(NO_OUTCOME) : error;
  } finally {
    if (writing === mine) writing = null;
  }
  return () => {
    hasTyped = () => false;
    if (next) location.hash = `#tree${next.split("/").map(encodeURIComponent).join("/")}`;
    if (!mine.wasLeft) return discard();
    step(done, change.path, el("p", { class: "warning" }, `${NOT_CANCELLED} The znode has been ${done.toLowerCase()}.`), [], "Close");
  };
}

// Return a znode; null if it does not exist.
const znodeAt = (path, query) => ask("znode", { path, ...query }).catch((error) => (error.status === 404 ? null : Promise.reject(error)));

const textArea = (properties) => el("textarea", { spellcheck: "false", autocapitalize: "off", autocomplete: "off", "aria-label": "Data", ...properties });

async function edit(path) {
  let znode = await ask("znode", { path, whole: "" });
  const form = formOf(fromBase64(znode.data));
  const area = textArea();
  area.value = form.text;
  const wasJson = /^\s*[{[]/.test(form.text) && isJson(form.text);
  const sent = new Set(); // the data of each write, which may have arrived although its reply has not
  let remark = "";
  // The review is against the newest version, so that a second try shows what it would undo.
  async function toReview() {
    const edited = form.toBytes(area.value);
    if (edited.length >= 2 ** 20) throw new Error("the data is too long: a znode holds a little less than 1 MiB. Shorten it");
    const data = toBase64(edited);
    const newest = await znodeAt(path, { whole: "" });
    if (!newest) return toDeleted(data);
    const isOthers = newest.revision !== znode.revision && !sent.has(newest.data);
    if (newest.revision !== znode.revision)
      remark = isOthers ? "Somebody changed this znode while you edited. Saving replaces their version." : "Your earlier save has arrived.";
    znode = newest;
    if (isOthers) throw new Error(`somebody has changed ${path} meanwhile. Review again to compare your text with theirs`);
    const unlessDeleted = async (error) => (error.status === 409 && !await znodeAt(path) ? toDeleted(data) : Promise.reject(error));
    const send = (change) => {
      sent.add(data);
      return save(change).catch(unlessDeleted);
    };
    return review({ path, seen: znode.revision, data }, send, () => toEditor, remark,
      wasJson && !isJson(area.value) && "The data was JSON, and the new data is not. Check it before you save.").catch(unlessDeleted);
  }
  const toDeleted = (data) => offerToCreate(znode, data, area.value, () => sent.add(data), toEditor);
  const toEditor = () => {
    hasTyped = () => area.value !== form.text;
    step("Edit", path, [area, form.note && el("p", { class: "note" }, form.note)], [["Review", toReview, "primary"]]);
    area.focus();
  };
  return toEditor;
}

// The step for a znode that was deleted while it was edited. Its parent's ACL might expose the data, so it keeps its own.
const offerToCreate = ({ path, encoded_acl: acl }, data, text, noteSent, toEditor) => () => {
  const send = () => {
    noteSent();
    return write("create", { path, data, acl, was_missing: true }, "Created");
  };
  step("Edit", path, [
    el("p", { class: "warning bad" }, "This znode is gone: it was deleted while you edited. You can create it again with your text."),
    el("pre", { class: "data", tabindex: "0" }, text),
    acl ? el("p", { class: "note" }, "The znode is persistent, and gets the ACL that it had. Missing parents are created too.")
      : el("p", { class: "warning" }, "You may not read the password hashes of its last ACL, so the znode gets its parent’s ACL. Other users may then read it."),
  ], [["Back", () => toEditor], ["Create", send, "primary"]]);
};

// Create the znode at a path, or one below it.
function create(path, isBelow) {
  const name = el("input", { name: "name", class: "path", placeholder: "Name, such as limits or web/limits", "aria-label": "Name", spellcheck: "false", autocapitalize: "off", autocomplete: "off" });
  const area = textArea({ class: "short", placeholder: "Data (optional)" });
  const [escapes, crLf] = ["escapes", "crlf"].map((each) => el("input", { type: "checkbox", name: each }));
  const vacant = new Set(); // if such a path has these data later, an earlier try has created it
  async function send() {
    const below = name.value.trim().replace(/^\/+|\/+$/g, "");
    if (isBelow && !below) throw new Error("give the new znode a name");
    const whole = isBelow ? `${path === "/" ? "" : path}/${below}` : path;
    const data = toBase64(toBytes(area.value, { hasCrLf: crLf.checked, isEscaped: escapes.checked }));
    const mine = turn;
    if (await znodeAt(whole).catch(() => "unknown") === null) vacant.add(whole);
    if (mine !== turn) return null; // the user has cancelled
    return write("create", { path: whole, data, was_missing: vacant.has(whole) }, "Created", whole);
  }
  name.onkeydown = ({ key }) => { if (key === "Enter") dialog.querySelector("[data-action]").click(); };
  return () => {
    hasTyped = () => Boolean(name.value || area.value);
    step(isBelow ? "New znode below" : "Create", path, [isBelow && name, area,
      el("p", { class: "choices" }, el("label", {}, escapes, "\\xNN stands for a byte, and \\\\ for a backslash"), el("label", {}, crLf, "Lines end with CR LF")),
      el("p", { class: "note" }, "The znode is persistent, and gets its parent’s ACL. Missing parents are created too.")],
    [["Create", send, "primary"]]);
    (isBelow ? name : area).focus();
  };
}

const save = (change) => write("save", change, "Saved");

async function review(change, send, back, ...warnings) {
  const { difference } = await post("preview-save", change);
  const isChange = difference.length > 0 || !change.seen;
  return () => {
    step("Review", change.path,
      [isChange ? lines(difference) : el("p", {}, "The data is unchanged, so there is nothing to save."), ...warnings.map((text) => text && el("p", { class: "warning" }, text))],
      [["Back", back], isChange && ["Save", () => send(change), "primary"]]);
    dialog.querySelector("mark")?.scrollIntoView({ block: "nearest" });
  };
}

async function remove(path) {
  const { paths, seen } = await post("preview-delete", { path });
  const confirm = () => write("delete", { path, seen }, "Deleted", path.slice(0, path.lastIndexOf("/")) || "/");
  return () => step("Delete", path, el("pre", { class: "data difference", tabindex: "0" }, paths.map((each) => el("del", {}, pathText(each)))),
    [[`Delete ${counted(paths.length, "znode")}`, confirm, "primary bad"]]);
}

async function history(path) {
  const { events, older, has_hidden: hasHidden, backup, silent } = await post("history", { path });
  const mayRevert = ["set", "create"].some((what) => rights.may.includes(what));
  const revert = (zxid) => async () => {
    const now = await znodeAt(path);
    return review({ path, seen: now?.revision ?? "", zxid }, save, () => history(path),
      !now && "The znode is created again, with its last ACL. Missing parents are created too.");
  };
  const gap = (event) => el("li", { class: "note" }, "Writes",
    event.since_ms && [" after ", time(event.since_ms)], event.until_ms && [" before ", time(event.until_ms)], coded(` are not known: ${event.gap}.`));
  const change = (event) => el("li", {},
    el("div", { class: "heading" },
      el("p", {}, event.version !== null && el("b", {}, `Version ${event.version} `), event.action,
        event.users.length > 0 && ` by ${event.users.join(", ")}`, event.address && ` from ${event.address}`,
        el("br"), el("span", { class: "note" }, time(event.time_ms))),
      mayRevert && event.zxid && action(["Revert to this", revert(event.zxid)])),
    lines(event.difference));
  return () => step("History of", path, [
    backup && el("p", { class: backup.lacks_changes ? "warning" : "note" }, "This history comes from a backup, which ends at ", time(backup.end_ms), ". ",
      backup.lacks_changes ? coded("The znode has changed since, and those changes are missing here. Check that `coord backup --follow` runs.")
        : "Later changes would be missing here."),
    el("ul", { class: "versions" }, events.map((event) => (event.gap ? gap(event) : change(event)))),
    !hasHidden && events.every((event) => event.gap) && el("p", {}, "The history has no change of this znode."),
    hasHidden && el("p", { class: "note" }, "Versions that you may not read are left out. A super user sees them all."),
    silent.length > 0 && el("p", { class: "warning" }, `Replica ${silent.join(" or ")} may know more changes, but does not answer.`),
    older > 0 && el("p", { class: "note" }, coded(`\`coord history\` shows ${count(older)} older changes.`)),
  ], [], "Close");
}

function lines(difference) {
  const partners = partnersIn(difference);
  return difference.length > 0 && el("pre", { class: "data difference", tabindex: "0" }, difference.map((line, place) =>
    el({ "+": "ins", "-": "del" }[line[0]] ?? "span", { class: line[0] === "@" && "note" }, partners.has(place) ? marked(line, partners.get(place)) : line)));
}

// Pair each removed line with the added line that stands in its place.
function partnersIn(difference) {
  const partners = new Map();
  const signs = difference.map((line) => line[0]).join("");
  for (const { indices: [, gone, come] } of signs.matchAll(/(?<!-)(-+)@?(\++)/dg))
    for (let [one, other] = [gone[0], come[0]]; one < gone[1] && other < come[1]; one++, other++)
      partners.set(one, difference[other]).set(other, difference[one]);
  return partners;
}

// Mark a line from its first to its last character that differs from its partner's.
function marked(line, partner) {
  const [own, other] = [[...line], [...partner]];
  const shortest = Math.min(own.length, other.length);
  let [start, end] = [2, 0];
  while (start < shortest && own[start] === other[start]) start++;
  while (start + end < shortest && own.at(-1 - end) === other.at(-1 - end)) end++;
  const part = (...range) => own.slice(...range).join("");
  return [part(0, start), el("mark", {}, part(start, own.length - end)), part(own.length - end)];
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
