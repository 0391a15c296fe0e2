// Draws one moment of a simulated run: the replicas on a circle, and the messages between them.

import { el, places } from "./drawing.js";

const RING = 122;
const NODE = 21; // the radius of a replica
const LETTER = 6.7; // the width of one character of a label
const HIGH = 17; // the height of a label

export function role(replica) {
  if (replica.role === "down") return "down";
  return replica.has_vote ? replica.role : "no vote";
}

// The class that gives a write its colour.
export const hue = (name) => (/^[A-Z]\d*$/.test(name) ? `hue${(name.charCodeAt(0) - 65) % 4}` : "");

const box = (x, y, width, height) => ({ x, y, width, height });
const touch = (one, other) => Math.abs(one.x - other.x) < (one.width + other.width) / 2 + 1
  && Math.abs(one.y - other.y) < (one.height + other.height) / 2 + 1;

// `textLength` fixes the width, whichever font the browser has.
const text = (words, y = 0) => el("text", { class: "label", y, dy: "0.35em", textLength: words.length * LETTER }, words);

export function stage({ replicas, flights, clock, focus, chosen, choose }) {
  const at = places(replicas.map((each) => each.id), replicas.length > 1 ? RING : 0);
  const taken = [];
  const links = replicas.flatMap((one) => replicas.filter((other) => other.id > one.id).map((other) => {
    const [[x1, y1], [x2, y2]] = [at.get(one.id), at.get(other.id)];
    const isDown = one.role === "down" || other.role === "down";
    return el("line", { class: isDown ? "wire dead" : one.is_cut || other.is_cut ? "wire severed" : "wire", x1, y1, x2, y2 });
  }));
  const nodes = replicas.map((each) => {
    const [x, y] = at.get(each.id);
    const words = each.is_cut && each.role === "follower" ? "cut off" : role(each);
    const offset = (y < -1 ? -1 : 1) * (NODE + 15); // on the outer side
    taken.push(box(x, y, 2 * NODE, 2 * NODE), box(x, y + offset, words.length * LETTER, HIGH));
    return el("g", { class: `node ${role(each).replace(" ", "-")}`, transform: `translate(${x} ${y})`, onclick: () => choose(each.id) },
      el("circle", { class: focus.includes(each.id) ? "halo lit" : each.id === chosen ? "halo picked" : "halo", r: NODE + 6 }),
      el("circle", { class: "body", r: NODE }), el("text", { class: "id", dy: "0.35em" }, each.id), text(words, offset));
  });
  const messages = flights.map((flight) => message(flight, at, clock, taken));
  return el("svg", { viewBox: "-168 -170 336 340", role: "img", "aria-label": "The replicas and their messages. The logs and the list of events say the same." },
    el("g", {}, links),
    el("g", {}, messages.filter((each) => each.childElementCount === 1)),
    el("g", {}, nodes),
    el("g", {}, messages.filter((each) => each.childElementCount > 1)));
}

// A message shows its label where that touches no replica and no older label. Elsewhere it is a dot.
function message([from, to, left, comes, , kind, label], at, clock, taken) {
  const [[x1, y1], [x2, y2]] = [at.get(from), at.get(to)];
  const length = Math.hypot(x2 - x1, y2 - y1);
  const way = NODE + ((clock - left) / (comes - left)) * (length - 2 * NODE);
  const lane = 4; // a message keeps to the right, so that a reply passes it
  const x = x1 + (way * (x2 - x1) - lane * (y2 - y1)) / length;
  const y = y1 + (way * (y2 - y1) + lane * (x2 - x1)) / length;
  const pill = box(x, y, label.length * LETTER + 10, HIGH);
  const hasRoom = label && !taken.some((other) => touch(pill, other));
  if (hasRoom) taken.push(pill);
  return el("g", { class: `flight ${kind} ${hue(label.split(" ").at(-1))}`, transform: `translate(${x.toFixed(1)} ${y.toFixed(1)})` }, hasRoom
    ? [el("rect", { x: -pill.width / 2, y: -HIGH / 2, width: pill.width, height: HIGH, rx: HIGH / 2 }), text(label)]
    : el("circle", { r: label ? 4.5 : 2.5 }));
}
