// The tree: a znode, its siblings and children, and a search below it. The page's address holds the path and the search.

import { RefusedError, SPACE, ask, bytes, count, counted, duration, el, partial, pathText, perUser, prose, show, time, user } from "/console/drawing.js";
import * as editor from "/console/editor.js";
import { addressOf, pageOf, pager, query, searchBox, skippedIn, split } from "/console/paging.js";

export const title = "Tree";
export const everyMs = 2000;

const FOUND_SHOWN = 100;
const LISTING_MS = 55000; // an answer may list millions of names; the replica gives up after 60 s
const NARROW = matchMedia("(max-width: 64rem)");
const INDENT_MAX = 30;
const FORMS = ["JSON", "Text", "Hex"];
const LIMITS = {
  grants: "Access is closed, so the console lists and searches only the znodes that you have a grant to read, and their ancestors. ACLs apply too.",
  acls: "An ACL can hide a znode’s data and children, also from the search.",
};
const memory = perUser(() => ({
  path: null,
  form: null, // chosen by the user; null: what fits the data
  versions: [], // of the data, as seen while the znode is shown
  search: null, // the last search. It outlasts a visit to one of its matches
}));

const pathIn = (rest) => {
  try {
    return decodeURIComponent(rest) || "/";
  } catch {
    return rest; // typed by hand, with a stray %
  }
};
export const link = (path) => `#tree${path.split("/").map(encodeURIComponent).join("/")}`;
export const pathLink = (path) => el("a", { class: "path", href: link(path) }, pathText(path));
const child = (path, name) => `${path === "/" ? "" : path}/${name}`;

export async function draw(root, rest, again) {
  const address = location.hash;
  const path = pathIn(split(rest)[0]);
  const { text = "", after = "" } = query();
  NARROW.onchange = again;
  if (path !== memory.path) Object.assign(memory, { path, form: null, versions: [] });
  const search = text.trim() ? searchFor(path, text, again) : null;
  let told;
  try {
    told = await ask("znode", { path, after: search ? "" : after }, LISTING_MS);
  } catch (error) {
    if (!(error instanceof RefusedError)) throw error;
    told = { path, error: error.message, isGone: error.status === 404 };
  }
  if (address !== location.hash) return;
  const versions = memory.versions.filter((each) => each.forgotten === told.forgotten); // obey `coord history forget`
  memory.versions = told.revision && versions.at(-1)?.revision !== told.revision ? [...versions, told].slice(-2) : versions;
  show(root,
    bar(path, told.page?.total > 0, again),
    partial(told, LIMITS, search?.closed > 0 || told.children?.some((each) => each.children === null)),
    told.error
      ? el("section", { class: "card heading" }, el("p", { class: "bad" }, prose(told.error)), told.isGone && editor.buttons(path, null, again))
      : el("div", { class: `columns ${search || (!told.bytes && told.page.total) ? "children-first" : ""}` },
        el("section", { class: "card", "aria-label": "Siblings and children" }, search ? found(search) : family(told)),
        el("section", { class: "card wide", "aria-label": "Znode" }, told.is_on_the_way ? onTheWay(told) : znode(told, again))),
    told.error && search && el("section", { class: "card", "aria-label": "Matches" }, found(search)));
}

function bar(path, hasChildren, again) {
  const names = path.split("/").filter(Boolean);
  const crumbs = names.map((name, place) => [
    el("span", { class: "note" }, "/"),
    el("a", { href: link(`/${names.slice(0, place + 1).join("/")}`) }, pathText(name))]);
  return el("div", { class: "bar" },
    el("p", { class: "path crumbs" }, el("a", { href: "#tree/", "aria-label": "root" }, names.length ? "root" : "/"), crumbs),
    el("form", { role: "search", onsubmit: (event) => {
      event.preventDefault();
      lookUp(hasChildren ? path : "/", event.target.elements.text, again);
    } }, searchBox("Name or /path"), el("button", {}, "Search")));
}

// A whole path opens its znode. If there is none, it may have been deleted, so the page offers its History. The text
// may also be the beginning or the end of a path anywhere.
async function lookUp(path, box, again) {
  const text = box.value.trim();
  const address = location.hash;
  const isPath = text.startsWith("/");
  const whole = text.replaceAll(SPACE, " ").replace(/(?<=.)\/+$/, "");
  const met = isPath ? await ask("znode", { path: whole }, LISTING_MS).catch(() => null) : null;
  if (address !== location.hash || !box.isConnected) return;
  memory.search = null;
  box.value = met ? "" : text;
  location.hash = met ? link(met.path) : addressOf(link(isPath ? whole : path), { text });
  if (address === location.hash) again();
}

const item = (parent) => (each) => el("li", {},
  el("a", { href: link(child(parent, each.name)) }, pathText(each.name)),
  el("span", { class: "note" }, each.is_on_the_way ? "" : each.children === null ? "not readable"
    : [each.kind === "persistent" ? "" : each.kind, each.children ? counted(each.children, "child", "children") : each.bytes ? bytes(each.bytes) : ""]
      .filter(Boolean).join(", ")));

// The znode among its siblings, with its children below it.
function family(told) {
  const cut = told.path.lastIndexOf("/");
  const parent = told.path.slice(0, cut) || "/";
  const { before = [], after = [], more = 0, is_paged: isPaged } = told.siblings ?? {};
  const total = told.stat?.num_children;
  const amongSiblings = addressOf(link(parent), { after: isPaged && before.at(-1)?.name });
  return [
    told.path !== "/" && el("p", { class: "path up" }, el("a", { href: link(parent), title: "The parent" }, `↑ ${pathText(parent)}`)),
    el("ul", { class: "path names siblings" }, before.map(item(parent)),
      el("li", { "aria-current": "page" }, el("b", {}, pathText(told.path.slice(cut + 1)) || "/"),
        total !== undefined && el("span", { class: "note" }, total === 0 ? "no children" : counted(total, "child", "children")))),
    el("div", {}, el("div", { class: "children" }, el("ul", { class: "path names" }, told.children.map(item(told.path)))), pager(told.page)),
    el("ul", { class: "path names siblings" }, after.map(item(parent))),
    more > 0 && el("p", { class: "note" }, el("a", { href: amongSiblings }, `and ${counted(more, "more sibling")}`)),
  ];
}

// Return the search for a text, and let it go on if the page lacks matches.
function searchFor(path, text, again) {
  if (memory.search?.path !== path || memory.search.text !== text)
    memory.search = { path, top: text.trim().startsWith("/") ? "/" : path, text, began: Date.now(), found: [], lookedAt: 0, closed: 0, tooWide: new Set(), after: "", isOver: false, isRunning: false, error: "" };
  if (!memory.search.isRunning) searchOn(memory.search, again);
  return memory.search;
}

// How many more matches fill the page, and show that another follows.
const lacking = (search) => skippedIn("after") + FOUND_SHOWN + 1 - search.found.length;

// Search, request after request, until the tree ends, the next page has a match, or the user leaves.
async function searchOn(search, again) {
  const { path, top, text } = search;
  const isShown = () => search === memory.search && location.hash.startsWith("#tree") && memory.path === path && query().text === text;
  search.isRunning = true;
  try {
    while (isShown() && !search.isOver && lacking(search) > 0) {
      const most = Math.min(lacking(search), Number.MAX_SAFE_INTEGER);
      const told = await ask("search", { path: top, text, after: search.after, most }, LISTING_MS);
      search.found.push(...told.found);
      search.lookedAt += told.looked_at;
      search.closed += told.closed;
      told.too_wide.forEach((each) => search.tooWide.add(each));
      Object.assign(search, { after: told.after, isOver: !told.after, error: "" });
      if (isShown()) again();
    }
  } catch (error) {
    search.error = error.message; // the next drawing tries again
  }
  search.isRunning = false;
}

function found(search) {
  const [paths, pages] = pageOf(search.found, "after", FOUND_SHOWN, search.isOver);
  const isPaused = lacking(search) <= 0 || search.error;
  return [
    el("h2", {}, `“${search.text}” below ${pathText(search.top)}`),
    el("p", { class: "note", role: "status" }, `${count(search.found.length)} found`,
      search.isOver ? ` among ${count(search.lookedAt)}` : isPaused ? " so far" : ` among ${count(search.lookedAt)}, searching …`),
    el("p", { class: "note" }, "The matches are from ", time(search.began, true), ". To update them, search again."),
    search.error && el("p", { class: "bad" }, prose(search.error)),
    search.closed > 0 && el("p", { class: "note" },
      `Not searched: below ${counted(search.closed, "znode")} that this user may not read`),
    [...search.tooWide].map((each) => el("p", { class: "note" }, `Not searched: some children of ${pathText(each)}, which has too many`)),
    el("ul", { class: "path names" }, paths.map((each) => el("li", {}, el("a", { href: link(each) }, pathText(each))))),
    pages,
    el("p", { class: "pager" }, search.top === search.path && el("button", { onclick: () => { location.hash = link(search.path); } }, "Show the children"),
      search.top !== "/" && el("button", { onclick: () => { location.hash = addressOf(link("/"), { text: search.text }); } }, "Search the whole tree")),
  ];
}

const onTheWay = (told) => [
  el("h2", { class: "path" }, pathText(told.path)),
  el("p", { class: "note" }, `Access is closed, and ${user.name || "a visitor who has not signed in"} has no grant to read this znode. `,
    "Only the children that lead to a grant are listed."),
];

// A reservation owns its znodes too, but is no session.
const owner = ({ stat, has_session: hasSession }) =>
  (hasSession ? el("a", { href: addressOf("#sessions", { id: stat.ephemeral_owner }) }, stat.ephemeral_owner) : stat.ephemeral_owner);

function znode(told, again) {
  const data = editor.fromBase64(told.data);
  const text = decoded(data, data.length < told.bytes);
  const json = text === null ? null : parsed(text);
  const fits = json !== null ? "JSON" : text !== null ? "Text" : "Hex";
  const present = memory.form ?? fits;
  const { versions } = memory;
  const written = { JSON: json ?? text ?? hex(data), Text: text ?? new TextDecoder().decode(data), Hex: hex(data) }[present];
  const before = versions.length > 1 ? decoded(editor.fromBase64(versions[0].data)) : null;
  const stat = told.stat;
  const rows = [
    ["Kind", told.kind === "ttl" ? `${duration(told.ttl_ms)} to live` : told.kind],
    stat.ephemeral_owner !== "0x0" && ["Owner", owner(told)],
    ["Version", stat.version], ["Child version", stat.cversion], ["ACL version", stat.aversion],
    ["Created", time(stat.ctime), stat.czxid], ["Changed", time(stat.mtime), stat.mzxid],
    ["Children changed", "", stat.pzxid],
  ].filter(Boolean);
  return [
    el("div", { class: "heading" }, el("h2", { class: "path" }, pathText(told.path)), editor.buttons(told.path, told, again)),
    told.bytes === 0 ? el("p", { class: "note" }, "No data") : el("div", { class: "forms", role: "group", "aria-label": "Show the data as" },
      FORMS.map((name) => el("button", { "aria-pressed": name === present ? "true" : "false",
        disabled: name === "JSON" && json === null, onclick: () => { memory.form = name; again(); } }, name)),
      el("span", { class: "note" }, bytes(told.bytes),
        data.length < told.bytes && `, the first ${bytes(data.length)} are shown`)),
    told.bytes > 0 && el("pre", { tabindex: "0", class: `data ${present}` },
      before !== null && text !== null && present !== "Hex" ? changed((present === "JSON" && parsed(before)) || before, written) : written),
    el("dl", { class: "stat" }, rows.map(([name, value, zxid]) => [
      el("dt", {}, name), el("dd", {}, value, " ", zxid && el("span", { class: "note" }, `zxid\u00a0${zxid}`))])),
    el("h2", {}, "ACL"),
    el("ul", { class: "path acl" }, told.acl.map((each) => el("li", {}, el("b", {}, each.may), ` ${each.who}`))),
  ];
}

// Return data as text; null if it is binary. The last character of cut data may be incomplete.
const decoded = (data, isCut = false) => {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data, { stream: isCut });
    return text.includes("\0") ? null : text;
  } catch {
    return null;
  }
};

// Indent a JSON object or array; null for other text. Numbers and repeated keys stay as they are
// written: JavaScript would turn 5.0 into 5, and round a long number.
function parsed(text) {
  const json = text.replace(/^\ufeff/, "");
  try {
    if (!/^\s*[{[]/.test(json)) return null;
    JSON.parse(json);
  } catch {
    return null;
  }
  let depth = 0;
  const line = (step = 0) => `\n${"  ".repeat(Math.min(depth += step, INDENT_MAX))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token[0] === '"') return JSON.stringify(JSON.parse(token)); // shows \u00fc as ü
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    return token === "," ? `,${line()}` : token === ":" ? ": " : token.replace(/\s/g, "");
  });
}

function hex(data) {
  const lines = [];
  const width = NARROW.matches ? 8 : 16;
  for (let at = 0; at < data.length; at += width) {
    const line = [...data.subarray(at, at + width)];
    lines.push(`${at.toString(16).padStart(4, "0")}  ${line.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(3 * width - 1)}  ${
      line.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("")}`);
  }
  return lines.join("\n");
}

// Mark the lines that came and went while the znode was on the screen.
function changed(before, now) {
  const [old, young] = [before.split("\n"), now.split("\n")];
  let start = 0;
  while (start < Math.min(old.length, young.length) && old[start] === young[start]) start++;
  let end = 0;
  while (end < Math.min(old.length, young.length) - start
    && old[old.length - 1 - end] === young[young.length - 1 - end]) end++;
  const lines = (all) => all.map((line) => `${line}\n`).join("");
  return [
    lines(young.slice(0, start)),
    el("del", {}, lines(old.slice(start, old.length - end))),
    el("ins", {}, lines(young.slice(start, young.length - end))),
    lines(young.slice(young.length - end)),
  ];
}
