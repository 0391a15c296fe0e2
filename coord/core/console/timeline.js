// The recent past of the replica that serves the page: three charts, and its events.

import { ask, coded, count, el, time } from "/console/drawing.js";

const SPANS = { "10 min": 600e3, "1 h": 3600e3, "4 h": 14400e3 };
const REFRESH_MS = 5000;
const [WIDTH, HEIGHT] = [240, 60];
const CHARTS = [
  ["Writes a second", "", ([, lengthMs, writes]) => (1000 * writes) / lengthMs],
  ["Write latency of its clients", " ms", (sample) => sample[3]],
  ["Greatest lag that it sees", " entries", (sample) => sample[4]],
];

let samples = []; // [age, length in ms, writes, latency, lag], the oldest first
let fetchedAt = -Infinity;
let span = null; // null: the shortest that shows all samples

export async function refresh() {
  if (performance.now() - fetchedAt < REFRESH_MS) return;
  ({ samples } = await ask("timeline"));
  fetchedAt = performance.now();
}

export function charts({ replica, serving }, redraw) {
  const shown = span ?? Object.keys(SPANS).find((name) => SPANS[name] >= (samples[0]?.[0] ?? 0));
  const choose = (name) => () => {
    span = name;
    redraw();
  };
  return el("section", { class: "card" },
    el("div", { class: "heading" }, el("h2", {}, `As replica ${replica} saw it`),
      el("div", { class: "forms", role: "group", "aria-label": "Time span" }, Object.keys(SPANS).map((name) =>
        el("button", { "aria-pressed": String(name === shown), onclick: choose(name) }, name)))),
    el("div", { class: "charts" }, CHARTS.map((each) => chart(shown, serving, ...each))));
}

function chart(spanName, isCurrent, name, unit, valueOf) {
  const within = samples.filter(([ageMs]) => ageMs <= SPANS[spanName]);
  const values = within.map(valueOf).filter((value) => value !== null);
  const top = Math.max(0, ...values);
  const x = (ageMs) => (WIDTH * Math.max(0, 1 - ageMs / SPANS[spanName])).toFixed(2);
  const runs = []; // a line breaks where the replica did not serve, or has no value
  let endMs = Infinity;
  for (const sample of within) {
    const [[ageMs, lengthMs], value] = [sample, valueOf(sample)];
    if (value === null) continue;
    const y = (HEIGHT * (1 - value / (top || 1))).toFixed(1);
    if (ageMs + lengthMs < endMs) runs.push([[x(ageMs + lengthMs), y]]);
    runs.at(-1).push([x(ageMs), y]);
    endMs = ageMs;
  }
  const written = (value) => (value < 10 && value % 1 ? value.toFixed(1) : count(value));
  const newest = isCurrent && within.at(-1)?.[0] < 3 * REFRESH_MS ? valueOf(within.at(-1)) : null;
  return el("figure", {},
    el("figcaption", {}, name),
    el("p", { class: "figure" }, newest === null ? "–" : written(newest),
      el("span", { class: "note" }, newest !== null && unit, values.length > 0 && ` · peak ${written(top)}${unit}`)),
    el("svg", { class: "chart", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": name },
      el("path", { class: "area", d: runs.map((run) => `M${run[0][0]},${HEIGHT} ${run.join(" ")} V${HEIGHT}Z`).join("") }),
      el("path", { d: runs.map((run) => `M${run.join(" ")}`).join("") })),
    el("p", { class: "note ends" }, el("span", {}, `${spanName} ago`), el("span", {}, "now")));
}

export const events = (told) => [
  el("h2", {}, "Events ", el("span", { class: "note" }, `from the log of replica ${told.replica}, in ${time(Date.now()).textContent.slice(20)}`)),
  el("ul", { class: "events", tabindex: "0" }, told.events.map((event) =>
    el("li", { "data-level": event.level }, time(event.time_ms, true), el("span", {}, coded(event.text))))),
];
