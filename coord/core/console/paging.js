// The user's place in a view: its filter, the page of each list, and how far it is scrolled.
//
// The address holds the filter and the cursors (see paging.py), as in "#locks?text=orders&after=…". So Back, a reload
// and a copied link all show the same page. A view passes `query()` on to the replica, and draws `pager(told.page)`.

import { count, el, perUser } from "/console/drawing.js";

const TYPING_MS = 250;
const LAST = "last";

const memory = perUser(() => ({ offsets: new Map(), entry: null, turned: null }));
let typing = 0;

// Split an address at its "?". Paths in an address are percent-encoded.
export const split = (address) => /^([^?]*)\??(.*)$/s.exec(address).slice(1);
export const query = () => Object.fromEntries(new URLSearchParams(split(location.hash)[1]));

export function addressOf(base, parameters) {
  const text = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `${base}${text && `?${text}`}`;
}

// The present address with some parameters changed. The lists return to their first pages.
export const restarted = (changes) => addressOf(split(location.hash)[0],
  { ...Object.fromEntries(Object.entries(query()).filter(([name]) => !name.startsWith("after"))), ...changes });

// The buttons below a list that has several pages. `total` is null while the end of the list is unknown.
export function pager({ parameter, skipped, count: shown, total, previous, next, last }) {
  const turn = (cursor) => () => {
    memory.turned = parameter;
    location.hash = parameter === "after" ? restarted({ after: cursor })
      : addressOf(split(location.hash)[0], { ...query(), [parameter]: cursor });
  };
  const button = (name, cursor) => el("button", { disabled: cursor === null, onclick: turn(cursor) }, name);
  const range = shown > 0 ? `${count(skipped + 1)} to ${count(skipped + shown)}` : total === null ? "Not reached yet" : "Past the end";
  return (previous !== null || next !== null) && el("p", { class: "pager", role: "group", "aria-label": "Pages", "data-key": parameter },
    button("First", previous === null ? null : ""), button("Previous", previous), button("Next", next), button("Last", last),
    el("span", { class: "note" }, range, total !== null && ` of ${count(total)}`));
}

// How many items precede the page of a list that the browser holds. Such a list's cursors are numbers, or LAST.
export const skippedIn = (parameter) => (query()[parameter] === LAST ? Infinity : Math.max(0, Number.parseInt(query()[parameter], 10) || 0));

// Return the items of that page, and its pager. Unless `isWhole`, the list still grows.
export function pageOf(list, parameter, size, isWhole = true) {
  const last = Math.max(0, Math.floor((list.length - 1) / size) * size);
  const skipped = isWhole && query()[parameter] === LAST ? last : skippedIn(parameter);
  const items = list.slice(skipped, skipped + size);
  const hasMore = skipped + size < list.length;
  return [items, pager({
    parameter, skipped, count: items.length, total: isWhole ? list.length : null,
    previous: skipped > 0 ? Math.max(0, Math.min(skipped, list.length) - size) : null,
    next: hasMore ? skipped + size : null,
    last: !hasMore ? null : isWhole ? last : LAST,
  })];
}

// The box for the parameter `text`. If there is an `oninput`, the box filters while the user types.
export const searchBox = (label, oninput = null) =>
  el("input", { type: "search", name: "text", placeholder: label, "aria-label": label, value: query().text ?? "", oninput });

// Only the request waits for a pause. The address changes at once, so it never disagrees with the box.
export const filterBox = (label, again) => searchBox(label, ({ target }) => {
  history.replaceState(history.state, "", restarted({ text: target.value, id: "" }));
  clearTimeout(typing);
  typing = setTimeout(again, TYPING_MS);
});

// A browser would restore its offset before the replica has answered, when the page is still too short.
history.scrollRestoration = "manual";
const scrolled = () => [document.scrollingElement, ...document.querySelectorAll(".children")];

function noteOffsets() {
  if (memory.entry) memory.offsets.set(memory.entry, scrolled().map((each) => each.scrollTop));
}

addEventListener("click", noteOffsets, true);

// The frame calls this when the address has changed, before it draws.
export function noteNavigation() {
  if (location.hash !== "#top") noteOffsets(); // for that address, the browser has scrolled already
  memory.entry = null;
  const box = document.querySelector("main [type=search]");
  if (box) box.value = query().text ?? ""; // the attribute no longer counts once the user has typed
}

// The frame calls this when a view is drawn. After a change of address, return to where the user was, or to the top.
export function settle() {
  if (memory.entry) return;
  memory.entry = history.state?.entry ?? `${Date.now()} ${Math.random()}`;
  history.replaceState({ ...history.state, entry: memory.entry }, "");
  const offsets = memory.offsets.get(memory.entry) ?? [];
  scrolled().forEach((each, place) => { each.scrollTop = offsets[place] ?? 0; });
  const turned = [...document.querySelectorAll(".pager")].find((each) => each.dataset.key === memory.turned);
  if (turned?.parentElement.getBoundingClientRect().top > innerHeight / 2) turned.parentElement.scrollIntoView();
  memory.turned = null;
}
