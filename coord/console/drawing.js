// How the views draw: elements made of data, and put on the page with as few changes as possible.
//
// All text goes in as text nodes: nothing that people wrote is ever read as HTML.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "g", "circle", "line", "path", "text", "rect", "polyline", "title"]);
const LISTENERS = ["onclick", "onkeydown", "onsubmit", "oninput", "onchange", "onclose"];

// Make an element. Of the properties, functions are listeners; null and false leave one out.
export function el(tag, properties = {}, ...children) {
  const made = SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (typeof value === "function") made[name] = value;
    else if (value !== null && value !== undefined && value !== false)
      made.setAttribute(name, value === true ? "" : value);
  }
  made.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined
    && child !== false).map((child) => (child instanceof Node ? child : String(child))));
  return made;
}

// Make the contents of an element these. What is the same stays, with its focus and selection.
export function show(parent, ...contents) {
  const wanted = contents.flat(Infinity).filter((child) => child instanceof Node || child);
  wanted.forEach((child, place) => {
    const made = child instanceof Node ? child : document.createTextNode(child);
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

// The replica answers, but not this.
export class RefusedError extends Error {}

// It does not answer at all.
export class SilenceError extends Error {}

let credentials = null;
export const reader = { name: "" }; // who reads; "": anybody

// From now on ask as this user; it is forgotten with the page.
export function identify(user, password) {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  credentials = user ? `digest ${String.fromCharCode(...bytes)}` : null;
  reader.name = user;
}

// Who is told, after each answer, which replica gave it and whether it serves; and that none came.
export const heard = { tell: () => {}, miss: () => {} };

// Ask the replica; fails after a while, so that a page sees when nobody answers.
export async function ask(place, query = {}, withinMs = 5000) {
  const text = new URLSearchParams(query).toString();
  let answer, told;
  try {
    answer = await fetch(`/console/${place}${text && `?${text}`}`, {
      headers: credentials === null ? {} : { Authorization: credentials },
      signal: AbortSignal.timeout(withinMs),
    });
    told = await answer.json();
  } catch {
    heard.miss();
    throw new SilenceError("no answer");
  }
  heard.tell(told);
  if (!answer.ok) throw new RefusedError(told.error);
  return told;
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

// Where the replicas of a drawing stand: on a circle, the first on top.
export function places(ids, radius) {
  return new Map(ids.map((id, place) => {
    const angle = (2 * Math.PI * place) / ids.length - Math.PI / 2;
    return [id, [radius * Math.cos(angle), radius * Math.sin(angle)]];
  }));
}
