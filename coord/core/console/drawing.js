// What the views share: making elements, updating the page with few changes, and asking the replica.
//
// All text goes in as text nodes, so nothing that users wrote is ever read as HTML.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "g", "circle", "line", "path", "text", "rect", "polyline", "title"]);
const LISTENERS = ["onclick", "onkeydown", "onsubmit", "oninput", "onchange", "onclose"];

// Characters that do not show, or that reorder their neighbours.
export const HIDDEN = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

// Write a character out, as \x1b or \u202e.
function writtenOut(letter) {
  const code = letter.charCodeAt(0).toString(16);
  return code.length > 2 ? `\\u${code.padStart(4, "0")}` : `\\x${code.padStart(2, "0")}`;
}

const visible = (text) => String(text).replace(HIDDEN, writtenOut);

// Return a path or a name in which the spaces at the ends of each name show. The searches understand this sign.
export const SPACE = "␣";
export const pathText = (path) => path.replace(/\s+/g, (run, at) => ([path[at - 1], path[at + run.length]].some((each) => (each ?? "/") === "/")
  ? [...run].map((letter) => (letter === " " ? SPACE : writtenOut(letter))).join("") : run));

// Make an element. Of the properties, functions are listeners; null and false leave one out.
export function el(tag, properties = {}, ...children) {
  const made = SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  if (tag === "input") made.autocomplete = "off"; // the browser would suggest one user's paths to the next
  for (const [name, value] of Object.entries(properties)) {
    if (typeof value === "function") made[name] = value;
    else if (value !== null && value !== undefined && value !== false)
      made.setAttribute(name, value === true ? "" : value);
  }
  made.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined
    && child !== false).map((child) => (child instanceof Node ? child : visible(child))));
  return made;
}

// Replace an element's contents. Nodes that are unchanged stay, with their focus and selection.
export function show(parent, ...contents) {
  const wanted = contents.flat(Infinity).filter((child) => child instanceof Node || child);
  wanted.forEach((child, place) => {
    const made = child instanceof Node ? child : document.createTextNode(visible(child));
    const present = parent.childNodes[place];
    if (!present) parent.append(made);
    else if (!alike(present, made)) present.replaceWith(made);
    else if (made.nodeType === Node.TEXT_NODE) {
      if (present.data !== made.data) present.data = made.data;
    } else become(present, made);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

const alike = (one, other) => one.nodeName === other.nodeName
  && (one.getAttribute?.("data-key") ?? null) === (other.getAttribute?.("data-key") ?? null);

function become(present, made) {
  for (const { name } of [...present.attributes])
    if (!made.hasAttribute(name) && name !== "open") present.removeAttribute(name);
  for (const { name, value } of made.attributes)
    if (present.getAttribute(name) !== value) present.setAttribute(name, value);
  for (const name of LISTENERS) present[name] = made[name];
  show(present, ...made.childNodes);
}

// A table. On a phone each row becomes a block, in which the cells bear their headings.
// A heading that ends in "#" is that of numbers. A row is [properties, ...cells].
export function table(heads, rows) {
  const kind = (head) => (head.endsWith("#") ? "number" : null);
  const name = (head) => head.replace("#", "");
  return el("table", { class: "stacked" },
    el("thead", {}, el("tr", {}, heads.map((head) => el("th", { scope: "col", class: kind(head) }, name(head))))),
    el("tbody", {}, rows.map(([properties, first, ...cells]) => el("tr", properties,
      el("th", { scope: "row" }, first),
      cells.map((cell, place) =>
        el("td", { "data-label": name(heads[place + 1]), class: kind(heads[place + 1]) }, cell ?? "–"))))));
}

// The replica refuses a request.
export class RefusedError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

// The replica does not answer.
export class SilenceError extends Error {}

// The user has changed since the request was sent.
export class AbandonedError extends Error {}

let credentials = null;
let requests = new AbortController(); // of the present user
const memories = new Map();
export const user = { name: "" }; // "": nobody is signed in

// Return an object in which a view keeps what it has learnt between drawings. It is reset when the user changes.
export function perUser(initial) {
  const memory = initial();
  memories.set(memory, initial);
  return memory;
}

// The replica takes UTF-8, and a header holds one byte for each character.
const credentialsOf = (name, password) => `digest ${String.fromCharCode(...new TextEncoder().encode(`${name}:${password}`))}`;

// Send this login with each request, until the page is closed. Authorization is left to a proxy's own login.
export function signIn(name, password) {
  credentials = name ? credentialsOf(name, password) : null;
  user.name = name;
  requests.abort();
  requests = new AbortController();
  for (const [memory, initial] of memories) {
    Object.keys(memory).forEach((key) => delete memory[key]);
    Object.assign(memory, initial());
  }
}

// Say that a view may be incomplete. `reasons` has a text for each value of `limited_by` that affects the view.
// ACLs apply to nearly every visitor, so their notice is a quiet one. Where nobody needs to sign in, as under
// `coord dev`, a visitor without a login gets that notice only if the view lists something unreadable.
export const partial = ({ limited_by: limit, anybody_edits: isOpen }, reasons, hasUnreadable) => reasons[limit]
  && (limit !== "acls" || !isOpen || Boolean(user.name) || hasUnreadable)
  && el("p", { class: `partial ${limit === "acls" ? "note" : "warning"}`, role: "note" },
    `This page may show only a part. ${reasons[limit]} `, user.name ? "A super user sees everything." : "Sign in to use your own rights.");

// The page's frame sets these: it hears of each answer, and of each request without one.
export const heard = { tell: () => {}, miss: () => {} };

let hasOtherConsoles = false;
export const ifOtherConsoles = (advice) => (hasOtherConsoles ? advice : "");
const silence = () => new SilenceError(`the replica does not answer: try again${ifOtherConsoles(", or use the console of another replica")}`);
const ANSWER_MS = 8000;

// Return the response and its JSON; null if something other than the console has answered.
async function exchange(place, { headers, ...options }, withinMs, login) {
  const answer = await fetch(`/console/${place}`, {
    ...options,
    headers: { ...headers, ...(login && { "Coord-Login": login }) },
    signal: AbortSignal.any([requests.signal, AbortSignal.timeout(withinMs)]),
  });
  const told = answer.headers.get("Content-Type") === "application/json" ? await answer.json() : null;
  if (told?.replica) {
    hasOtherConsoles = told.has_other_consoles;
    return { answer, told };
  }
  if (answer.status > 501) throw new SilenceError(); // a proxy does not reach the replica
  return { answer, told: null };
}

const failure = (status) => (status === 413
  ? "the data is too large, so nothing was written: a znode holds a little less than 1 MiB, and a proxy must accept requests of 1.5 MiB"
  : `the request has failed with the HTTP status ${status}: check the logs of the replica, and of any proxy before it`);

const refusal = ({ answer, told }) => new RefusedError(told?.error ?? failure(answer.status), answer.status);

async function request(place, options, withinMs, login = credentials) {
  const { signal } = requests;
  const reply = await exchange(place, options, withinMs, login).catch(() => null);
  if (reply?.told && !signal.aborted) heard.tell(reply.told); // this may sign the user out
  if (signal.aborted) throw new AbandonedError();
  if (!reply) {
    heard.miss();
    throw silence();
  }
  if (!reply.answer.ok || !reply.told) throw refusal(reply);
  return reply.told;
}

export function ask(place, query = {}, withinMs = ANSWER_MS) {
  const text = new URLSearchParams(query).toString();
  return request(`${place}${text && `?${text}`}`, {}, withinMs);
}

// A post needs a login. Where any name may edit, a user who has not signed in is "anonymous".
export const post = (place, body) =>
  request(place, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) }, 65000,
    credentials ?? "digest anonymous:");

// Return the replica's verdict on a login, without signing in.
export async function tryLogin(name, password) {
  const reply = await exchange("login", {}, ANSWER_MS, credentialsOf(name, password)).catch(() => null);
  if (!reply) throw silence();
  if (!reply.told?.login) throw refusal(reply);
  return reply.told.login;
}

export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}${/[.…]$/.test(text) ? "" : "."}`;

// Show a message of the replica, which puts commands and keys between backticks.
export const coded = (text) => text.split(/`([^`]+)`/).map((part, place) => (place % 2 ? el("code", {}, part) : part));
export const prose = (text) => coded(sentence(text));

export const counted = (number, noun, plural = `${noun}s`) => `${count(number)} ${number === 1 ? noun : plural}`;

// A moment in the browser's time zone, which is named. `isShort` leaves out the zone, and today's date.
export function time(ms, isShort = false) {
  const moment = new Date(ms);
  const text = moment.toLocaleString("sv", isShort ? {} : { timeZoneName: "longOffset" }).replace("GMT", "UTC");
  const isToday = moment.toDateString() === new Date().toDateString();
  return el("time", { datetime: moment.toISOString(), title: moment.toISOString() }, isShort && isToday ? text.slice(11) : text);
}

export const count = (number) => Math.round(number).toLocaleString("en");

export function bytes(number) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; number >= 1024 && unit < 4; unit++) number /= 1024;
  return `${unit && number < 10 ? number.toFixed(1) : Math.round(number)} ${units[unit]}`;
}

export function duration(ms) {
  const steps = [[1000, "ms"], [60, "s"], [60, "min"], [24, "h"], [Infinity, "d"]];
  let number = Math.max(0, ms);
  for (const [next, unit] of steps) {
    if (number < next) return `${Math.floor(number)} ${unit}`;
    number /= next;
  }
}

// Place the replicas of a drawing on a circle, the first on top.
export function places(ids, radius) {
  return new Map(ids.map((id, place) => {
    const angle = (2 * Math.PI * place) / ids.length - Math.PI / 2;
    return [id, [radius * Math.cos(angle), radius * Math.sin(angle)]];
  }));
}
