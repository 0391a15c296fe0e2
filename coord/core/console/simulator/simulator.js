// Plays the recording of a simulated run. The replica makes the recording.
//
// A scenario is a story, or voters, quorums, a seed and the user's acts. A link is a scenario and a
// time. An act makes a new scenario, whose run is the same up to that act.

import { SilenceError, ask, el, show } from "./drawing.js";
import { hue, role, stage } from "./stage.js";

export const title = "Simulator";
export const everyMs = 0; // it draws by itself

const EXAMPLES = [
  [5, "majority"], [3, "majority"], [4, "majority even"], [5, "simple L=4 R=2"], [5, "simple L=3 R=3 F=4"],
  [6, "grid [[1,2,3],[4,5,6]]"], [4, "replication=(1+2)*(3+4)"], [9, "hierarchical [1,2,3] [4,5,6] [7,8,9]"],
];
const FIRST = { story: "lost-leader" };
const OWN = "Your own run";
const SLOWER = 130; // than real time at speed 1: a message takes 1.4 s
const QUIET_SLOWER = 20; // while only heartbeats travel
const AHEAD_MS = 800; // so much of a run is recorded ahead of the clock
const BUSY = 503; // other runs have their turn
const COLUMNS = 8;
const SENTENCES = 8;

let root, scenario, film;
let clock = 0;
let speed = 1;
let isPlaying = false;
let chosen = 0; // the replica that the buttons act on; 0: the leader
let problem = "";
let silence = null; // the error, if the last request got no answer
let link = ""; // the part of the address that this page has read or written last
let shared = "";
let asked = 0;
let isAsking = false;
let frame = 0;
let drawnAt = 0;

export async function draw(main, rest) {
  root = main;
  if (!film && !root.firstChild) show(root, about(), el("p", { class: "note loading", role: "status" }, "Loading the simulation …"));
  if (!film || (rest && rest !== link)) await follow(rest);
  update();
}

async function follow(rest) {
  [link, isPlaying] = [rest, false];
  const query = new URLSearchParams(rest.slice(0, 4000));
  const keys = ["story", "voters", "quorums", "seed", "do"].filter((key) => query.has(key));
  const wanted = keys.length ? Object.fromEntries(keys.map((key) => [key, query.get(key)])) : FIRST;
  const at = query.get("at") ?? "0";
  if (!/^\d{1,9}$/.test(at) || rest.length > 4000) problem = "it is too long, or its time (at=) is not a number of milliseconds";
  else if (await open(wanted, query.has("at") ? Number(at) : null) !== false) return;
  else if (silence) { // the link is not to blame, and the page's frame tries it again
    link = "";
    if (film) render();
    throw silence;
  }
  const why = `This link does not work: ${problem}.`;
  if (!film && !await open(FIRST, null)) throw new Error(problem);
  problem = why;
}

// Fetch a recording. Returns false if that fails, and null if a later request has overtaken it.
async function load(wanted, until) {
  const mine = ++asked;
  isAsking = true;
  let answer;
  do answer = await ask("simulator", { ...wanted, until }, 60000).catch((cause) => ({ error: cause.message, cause }));
  while (answer.cause?.status === BUSY && mine === asked && root.isConnected); // the replica has let it wait already
  if (mine !== asked) return null;
  isAsking = false;
  silence = answer.cause instanceof SilenceError || answer.cause?.status === BUSY ? answer.cause : null;
  problem = answer.error ?? "";
  if (problem) isPlaying = false;
  else [scenario, film] = [wanted, answer];
  return !problem;
}

// Without a time, a story opens at its first explanation, and another run plays from its start.
async function open(wanted, at) {
  isPlaying = false;
  const isLoaded = await load(wanted, at ?? 0);
  const plays = at === null && !wanted.story && !matchMedia("(prefers-reduced-motion: reduce)").matches;
  if (isLoaded) [clock, chosen, isPlaying] = [at ?? film.stops[0]?.at ?? 0, 0, plays];
  return isLoaded;
}

async function begin(wanted) {
  await open(wanted, null);
  settle();
}

// An act ends a story: the run keeps the acts up to now, and drops the later ones.
async function act(verb, replica) {
  if (isAsking && !isPlaying) return; // the last act is still on its way
  isPlaying = false;
  clock = Math.floor(clock);
  const acts = [...film.acts.filter(([at]) => at <= clock), [clock, verb, replica]];
  isPlaying = Boolean(await load({ ...film.scenario, do: acts.map((each) => each.join("")).join("_") }, horizon()));
  chosen = replica;
  settle();
}

const horizon = () => Math.min(film.until_max, Math.floor(clock) + AHEAD_MS);
const flying = () => film.flights.filter(([, , left, , ends]) => left <= clock && clock < ends);
const address = () => `?${new URLSearchParams({ ...scenario, at: Math.floor(clock) })}`;

// Put the moment into the address bar, and draw it.
function settle() {
  shared = "";
  if (root.isConnected) history.replaceState(null, "", `#simulator${link = address()}`);
  update();
}

function pauseAt(at) {
  [clock, isPlaying] = [Math.floor(at), false];
  settle();
}

function play() {
  [isPlaying, shared] = [true, ""];
  update();
}

// Go to the next event or stop, and pause there.
async function step() {
  isPlaying = false;
  const next = () => Math.min(...film.sentences.map(([at]) => at).concat(film.stops.map(({ at }) => at)).filter((at) => at > clock));
  if (next() > film.until && film.until < horizon()) await load(scenario, horizon());
  pauseAt(next() <= film.until ? next() : Math.min(film.until, clock + 100));
}

function update() {
  cancelAnimationFrame(frame);
  render();
  drawnAt = performance.now();
  if (isPlaying) frame = requestAnimationFrame(advance);
}

function advance() {
  if (!root.isConnected || !isPlaying) return;
  const busy = film.flights.filter(([, , , , ends, , label]) => label && ends + 4 > clock); // 4 ms: a disk's write
  const busyAt = busy[0]?.[2] ?? Infinity;
  const passed = Math.min(performance.now() - drawnAt, 250) * speed;
  const next = busyAt <= clock ? clock + passed / SLOWER : Math.min(busyAt, clock + passed / QUIET_SLOWER);
  const end = film.stops.find(({ at }) => at > clock)?.at ?? film.until_max;
  if (next >= end && end <= film.until) return pauseAt(end);
  clock = Math.min(next, film.until);
  if (!isAsking && film.until < film.until_max && film.until - clock < AHEAD_MS / 4) load(scenario, horizon()).then(update);
  update();
}

function render() {
  const replicas = [...new Map(film.changes.filter(([at]) => at <= clock).map(([, state]) => [state.id, state])).values()];
  const [leader] = replicas.filter((each) => each.role === "leader").sort((one, other) => other.promised - one.promised);
  const stop = isPlaying ? null : film.stops.find(({ at }) => at === clock);
  const picked = replicas[chosen - 1] ?? leader ?? replicas[0];
  const choose = (id) => {
    chosen = id;
    render();
  };
  show(root,
    about(),
    el("div", { class: "stories", role: "group", "aria-label": "Stories" },
      Object.entries(film.stories).map(([story, name]) => button(name, () => begin({ story }), story === scenario.story)),
      button(OWN, () => begin(film.scenario), !scenario.story),
      el("select", { "aria-label": "Story", "data-key": scenario.story, onchange: ({ target }) => begin(target.value ? { story: target.value } : film.scenario) },
        Object.entries({ ...film.stories, "": OWN }).map(([value, name]) => el("option", { value, selected: value === (scenario.story ?? "") }, name)))),
    el("p", { class: "warning", role: "alert", hidden: !problem }, problem),
    el("div", { class: "theatre" },
      scenario.story ? caption(stop) : chooser(leader),
      el("section", { class: "card scene" },
        stage({ replicas, flights: flying(), clock, focus: stop?.focus ?? [], chosen: picked.id, choose }), controls()),
      el("section", { class: "card ledger" }, logs(replicas, picked, choose), acts(picked), needs(replicas)),
      el("section", { class: "card diary" }, el("h2", {}, "What has happened"),
        el("ol", {}, film.sentences.filter(([at]) => at <= clock).slice(-SENTENCES).reverse().map(([at, text]) =>
          el("li", {}, el("span", { class: "note" }, `${at} ms`), el("span", {}, text)))))));
}

const about = () => el("p", { class: "about" }, el("b", {}, "This is a simulation."),
  " It shows how replicas elect a leader and commit writes, by running coord’s own consensus code on a simulated network. It touches no real ensemble.");

const button = (words, onclick, isPressed) => el("button", { type: "button", onclick, "aria-pressed": isPressed?.toString() }, words);

// At a stop, its explanation. Between stops, the newest event: the explanation would be stale.
function caption(stop) {
  const passed = film.stops.filter(({ at }) => at <= clock).length;
  const before = film.stops.findLast(({ at }) => at < clock);
  const isOver = passed === film.stops.length;
  const stories = Object.keys(film.stories);
  const following = stories[(stories.indexOf(scenario.story) + 1) % stories.length];
  const newest = film.sentences.findLast(([at]) => at <= clock)?.[1] ?? "The replicas start, and will elect a leader.";
  return el("section", { class: stop ? "card caption stopped" : "card caption", "data-key": "story" },
    el("div", { "aria-live": stop ? "polite" : "off" }, el("h2", {}, stop?.title ?? film.stories[scenario.story]), el("p", {}, stop?.text ?? newest)),
    el("div", { class: "row" },
      el("button", { class: "primary", onclick: isOver ? () => begin({ story: following }) : isPlaying ? () => pauseAt(film.stops[passed].at) : play },
        isOver ? "Next story" : isPlaying ? "Skip ahead" : "Continue"),
      el("button", { disabled: !before, onclick: () => pauseAt(before.at) }, "Back"),
      el("span", { class: "progress", role: "img", "aria-label": `Stop ${passed} of ${film.stops.length}` },
        film.stops.map((_, place) => el("i", { class: place < passed ? "passed" : "" })))));
}

function chooser(leader) {
  const { voters, quorums, seed } = film.scenario;
  const example = EXAMPLES.findIndex((each) => each[0] === voters && each[1] === quorums);
  return el("section", { class: "card caption", "data-key": `${voters} ${quorums}` },
    el("div", {}, el("h2", {}, leader ? `Replica ${leader.id} leads epoch ${leader.promised >> 16}` : "No replica leads"),
      el("p", {}, "Choose a replica, then write at it, kill it or cut it off.")),
    el("form", { class: "row", onsubmit: (event) => {
      event.preventDefault();
      begin({ ...Object.fromEntries(new FormData(event.target)), seed: (seed + 1) % 1e9 });
    } },
      el("select", { "aria-label": "Examples", onchange: ({ target }) => begin({ voters: EXAMPLES[target.value][0], quorums: EXAMPLES[target.value][1], seed }) },
        el("option", { disabled: true, selected: example < 0 }, "Examples"),
        EXAMPLES.map(([count, text], place) => el("option", { value: place, selected: place === example }, `${count} voters: ${text}`))),
      el("input", { name: "voters", "aria-label": "Voters", title: "Voters", type: "number", min: 1, max: 9, value: voters, required: true }),
      el("input", { name: "quorums", "aria-label": "Quorum system", title: "Quorum system", value: quorums, maxlength: 200, spellcheck: "false", class: "path" }),
      el("button", {}, "New run")));
}

function controls() {
  const share = () => {
    pauseAt(clock);
    shared = location.href;
    navigator.clipboard?.writeText(shared).catch(() => {}); // the link is shown too
    render();
    root.querySelector(".shared").select();
  };
  return el("div", { class: "controls" },
    el("div", { class: "row" },
      button(isPlaying ? "Pause" : "Play", isPlaying ? () => pauseAt(clock) : play), button("Step", step),
      el("select", { "aria-label": "Speed", onchange: ({ target }) => { speed = Number(target.value); } },
        [0.25, 0.5, 1, 2, 4].map((each) => el("option", { value: each, selected: each === speed }, `${each}×`))),
      el("span", { class: "note clock" }, `${Math.floor(clock)} ms`), button("Share", share)),
    shared && el("input", { class: "shared path", readonly: true, "aria-label": "The link to this moment", value: shared }),
    clock >= film.until_max && el("p", { class: "note" }, `A run ends after ${film.until_max / 1000} s. Begin a new one.`));
}

function logs(replicas, picked, choose) {
  const last = Math.max(COLUMNS, ...replicas.map((each) => each.log.at(-1)?.[0] ?? 0));
  const indexes = Array.from({ length: COLUMNS }, (_, place) => last - COLUMNS + 1 + place);
  const cell = ([index, name, state] = []) => el("td", {},
    index && el("span", { class: `entry ${state} ${hue(name)}`, title: `Entry ${index}: ${state}` }, name));
  return el("div", {},
    el("table", { class: "logs" },
      el("thead", {}, el("tr", {}, el("th", { scope: "col" }, "Logs"), indexes.map((index) => el("th", { scope: "col" }, index)))),
      el("tbody", {}, replicas.map((each) => el("tr", { class: role(each).replace(" ", "-") },
        el("th", { scope: "row" }, button(`${each.id} ${role(each)}`, () => choose(each.id), each === picked)),
        indexes.map((index) => cell(each.log.find(([at]) => at === index))))))),
    el("p", { class: "key note" },
      [["memory", "in memory"], film.needs.fast && ["vote", "voted for"], ["stored", "on disk"], ["committed", "committed"]]
        .map((each) => each && el("span", {}, el("i", { class: `entry ${each[0]}` }), each[1]))),
    el("p", { class: "note" }, "A, B: writes. cfg: the members. e2: the first entry of epoch 2."));
}

function acts({ id, role: now, is_cut: isCut }) {
  const verbs = [["write", "Write"], now === "down" ? ["start", "Start"] : ["kill", "Kill"], isCut ? ["join", "Reconnect"] : ["cut", "Cut off"], ["wipe", "Wipe disk"]];
  return el("div", { class: "row acts" }, el("b", {}, `Replica ${id}`), verbs.map(([verb, words]) => button(words, () => act(verb, id))));
}

function needs(replicas) {
  const ready = new Set(replicas.filter((each) => each.role !== "down" && each.has_vote && !each.is_cut).map((each) => each.id));
  const names = { write: "A write", election: "An election", fast: "A fast write" };
  const isFounded = replicas.some((each) => each.log.some(([, , state]) => state === "committed"));
  return el("div", { class: "needs" }, el("h2", {}, "Quorums ", el("code", {}, film.scenario.quorums)),
    Object.entries(film.needs).map(([side, need]) => need && el("p", {}, `${names[side]} needs ${need.text}`,
      !need.sets.some((quorum) => quorum.every((id) => ready.has(id))) && el("span", { class: "bad" }, ": too few are connected"), ".")),
    /[+*]/.test(film.scenario.quorums) && el("p", { class: "note" }, "In a quorum system’s text, + means “any of” and * means “all of”."),
    !isFounded && el("p", {}, "Until entry 1 is known to be committed, all voters are needed."));
}
