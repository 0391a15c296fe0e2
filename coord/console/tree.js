// The tree: a znode, its siblings and children, and a search below it. The page's address holds the path.

import { RefusedError, ask, bytes, count, counted, duration, el, partial, sentence, show, time, user } from "/console/drawing.js";
import * as editor from "/console/editor.js";

export const title = "Tree";
export const everyMs = 2000;

const SEARCH_MS = 55000; // an answer may list millions of names; the replica gives up after 60 s
const NARROW = matchMedia("(max-width: 64rem)");
const INDENT_MAX = 30;
const FORMS = ["JSON", "Text", "Hex"];
const LIMITS = {
  grants: "Access is closed, so the console lists and searches only the znodes that you have a grant to read, and their ancestors. ACLs apply too.",
  acls: "An ACL can hide a znode’s data and children, also from the search.",
};
let form = null; // chosen by the user; null: what fits the data
let shownPath = null;
let pages = [""]; // the names after which the pages of children began, the present one last
let search = null; // what is looked for below the path, and what was found
let versions = []; // of the data, as seen while the znode is shown

const pathIn = (rest) => {
  try {
    return decodeURIComponent(rest) || "/";
  } catch {
    return rest; // typed by hand, with a stray %
  }
};
export const link = (path) => `#tree${path.split("/").map(encodeURIComponent).join("/")}`;
const child = (path, name) => `${path === "/" ? "" : path}/${name}`;

export async function draw(root, rest, again) {
  const path = pathIn(rest);
  NARROW.onchange = again;
  if (path !== shownPath) {
    shownPath = path;
    pages = [""];
    search = null;
    versions = [];
    form = null;
  }
  let told;
  try {
    told = await ask("znode", { path, after: pages[pages.length - 1] });
  } catch (error) {
    if (!(error instanceof RefusedError)) throw error;
    told = { path, error: sentence(error.message), isGone: error.status === 404 };
  }
  if (path !== shownPath) return;
  if (told.revision && versions[versions.length - 1]?.revision !== told.revision)
    versions = [...versions, told].slice(-2);
  show(root,
    bar(path, again),
    partial(told, LIMITS, search?.closed > 0 || told.children?.some((each) => each.children === null)),
    told.error
      ? el("section", { class: "card heading" }, el("p", { class: "bad" }, told.error), told.isGone && editor.buttons(path, null, again))
      : el("div", { class: `columns ${search || (!told.bytes && told.children.length) ? "children-first" : ""}` },
        el("section", { class: "card", "aria-label": "Siblings and children" }, search ? found(path, again) : family(told, again)),
        el("section", { class: "card wide", "aria-label": "Znode" }, told.is_on_the_way ? onTheWay(told) : znode(told, again))));
}

function bar(path, again) {
  const names = path.split("/").filter(Boolean);
  const crumbs = names.map((name, place) => [
    el("span", { class: "note" }, "/"),
    el("a", { href: link(`/${names.slice(0, place + 1).join("/")}`) }, name)]);
  return el("div", { class: "bar" },
    el("p", { class: "path crumbs" }, el("a", { href: "#tree/", "aria-label": "root" }, names.length ? "root" : "/"), crumbs),
    el("form", { role: "search", onsubmit: (event) => {
      event.preventDefault();
      searchBelow(path, event.target.elements.text.value, again);
    } },
      el("input", { type: "search", name: "text", placeholder: "Name below this path", "aria-label": "Name below this path" }),
      el("button", {}, "Search")));
}

const item = (parent) => (each) => el("li", {},
  el("a", { href: link(child(parent, each.name)) }, each.name),
  el("span", { class: "note" }, each.is_on_the_way ? "" : each.children === null ? "not readable"
    : [each.kind === "persistent" ? "" : each.kind, each.children ? counted(each.children, "child", "children") : each.bytes ? bytes(each.bytes) : ""]
      .filter(Boolean).join(", ")));

// The znode among its siblings, with its children below it.
function family(told, again) {
  const cut = told.path.lastIndexOf("/");
  const parent = told.path.slice(0, cut) || "/";
  const { before = [], after = [], more = 0 } = told.siblings ?? {};
  const total = told.stat?.num_children;
  const turn = (change) => () => {
    change();
    again();
  };
  const last = told.children[told.children.length - 1]?.name;
  return [
    told.path !== "/" && el("p", { class: "path up" }, el("a", { href: link(parent), title: "The parent" }, `↑ ${parent}`)),
    el("ul", { class: "path names siblings" }, before.map(item(parent)),
      el("li", { "aria-current": "page" }, el("b", {}, told.path.slice(cut + 1) || "/"),
        total !== undefined && el("span", { class: "note" }, total === 0 ? "no children" : counted(total, "child", "children")))),
    el("div", { class: "children" },
      el("ul", { class: "path names" }, told.children.map(item(told.path))),
      (pages.length > 1 || told.has_more) && el("p", { class: "pager" },
        el("button", { disabled: pages.length < 2, onclick: turn(() => pages.pop()) }, "Back"),
        el("button", { disabled: !told.has_more, onclick: turn(() => pages.push(last)) }, "More")),
      !told.has_all && el("p", { class: "note" }, "The console lists only some of these children. The search finds the others.")),
    el("ul", { class: "path names siblings" }, after.map(item(parent))),
    more > 0 && el("p", { class: "note" }, el("a", { href: link(parent) }, `and ${counted(more, "more sibling")}`)),
  ];
}

// Search, request after request, until 200 are found, the tree ends, or another search begins.
async function searchBelow(path, text, again) {
  const mine = { text, found: [], lookedAt: 0, closed: 0, tooWide: new Set(), after: "", isOver: !text, error: "" };
  search = text ? mine : null;
  again();
  while (search === mine && !mine.isOver) {
    try {
      const told = await ask("search", { path, text, after: mine.after }, SEARCH_MS);
      mine.found.push(...told.found);
      mine.lookedAt += told.looked_at;
      mine.closed += told.closed;
      told.too_wide.forEach((each) => mine.tooWide.add(each));
      mine.after = told.after;
      mine.isOver = !mine.after || mine.found.length >= 200;
    } catch (error) {
      mine.error = error.message;
      mine.isOver = true;
    }
    if (search === mine) again();
  }
}

function found(path, again) {
  const sum = `${count(search.found.length)} found among ${count(search.lookedAt)}`;
  return [
    el("h2", {}, `“${search.text}” below ${path}`),
    el("p", { class: "note", role: "status" }, search.isOver ? sum : `${sum}, searching …`),
    search.error && el("p", { class: "bad" }, search.error),
    search.isOver && search.after && el("p", { class: "note" }, `Not searched: the paths after ${search.after}`),
    search.closed > 0 && el("p", { class: "note" },
      `Not searched: below ${counted(search.closed, "znode")} that this user may not read`),
    [...search.tooWide].map((each) => el("p", { class: "note" }, `Not searched: some children of ${each}, which has too many`)),
    el("ul", { class: "path names" }, search.found.map((each) => el("li", {}, el("a", { href: link(each) }, each)))),
    el("button", { onclick: () => { search = null; again(); } }, "Show the children"),
  ];
}

const onTheWay = (told) => [
  el("h2", { class: "path" }, told.path),
  el("p", { class: "note" }, `Access is closed, and ${user.name || "a visitor who has not signed in"} has no grant to read this znode. `,
    "Only the children that lead to a grant are listed."),
];

function znode(told, again) {
  const data = editor.fromBase64(told.data);
  const text = decoded(data, data.length < told.bytes);
  const json = text === null ? null : parsed(text);
  const fits = json !== null ? "JSON" : text !== null ? "Text" : "Hex";
  const present = form ?? fits;
  const written = { JSON: json ?? text ?? hex(data), Text: text ?? new TextDecoder().decode(data), Hex: hex(data) }[present];
  const before = versions.length > 1 ? decoded(editor.fromBase64(versions[0].data)) : null;
  const stat = told.stat;
  const rows = [
    ["Kind", told.kind === "ttl" ? `${duration(told.ttl_ms)} to live` : told.kind],
    stat.ephemeral_owner !== "0x0" && ["Owner", stat.ephemeral_owner],
    ["Version", stat.version], ["Child version", stat.cversion], ["ACL version", stat.aversion],
    ["Created", time(stat.ctime), stat.czxid], ["Changed", time(stat.mtime), stat.mzxid],
    ["Children changed", "", stat.pzxid],
  ].filter(Boolean);
  return [
    el("div", { class: "heading" }, el("h2", { class: "path" }, told.path), editor.buttons(told.path, told, again)),
    told.bytes === 0 ? el("p", { class: "note" }, "No data") : el("div", { class: "forms", role: "group", "aria-label": "Show the data as" },
      FORMS.map((name) => el("button", { "aria-pressed": name === present ? "true" : "false",
        disabled: name === "JSON" && json === null, onclick: () => { form = name; again(); } }, name)),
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
