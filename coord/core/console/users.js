// The page that lists users and their grants. The server sends this list only to a super user.

import { ask, counted, el, show, table } from "/console/drawing.js";
import { pageOf } from "/console/paging.js";
import { pathLink } from "/console/tree.js";

export const title = "Users";
export const everyMs = 10000;

const USERS_SHOWN = 100;
const PATHS_SHOWN = 20;
const MODES = {
  open: "Access is open: no grant is enforced.",
  warn: "Access is warn: the replicas serve a request without its grant, and log it.",
  closed: "Access is closed: a request needs a grant at or above its path.",
};

export async function draw(root) {
  const { access, users } = await ask("users");
  const grants = users.reduce((sum, each) => sum + each.reads.length + each.writes.length, 0);
  const [shown, pager] = pageOf(users, "after", USERS_SHOWN);
  show(root,
    el("div", {},
      el("p", { class: "verdict" }, `${counted(users.filter((each) => each.passwords).length, "user")}, ${counted(grants, "grant")}`),
      el("p", { class: "note" }, MODES[access], " The command coord user changes users and grants.")),
    users.length > 0 && el("section", { class: "card" },
      table(["Name", "May write", "May read", "Passwords#"], shown.map((each) => [{ "data-key": each.name },
        el("span", { class: "path" }, each.name), listed(each, "writes"), listed(each, "reads"), each.passwords || null])),
      pager));
}

function listed(user, right) {
  const [paths, pager] = pageOf(user[right], `after:${right} ${user.name}`, PATHS_SHOWN);
  return user[right].length === 0 ? null : el("div", { class: "owned" },
    paths.map((path) => el("p", {}, pathLink(path))), pager);
}
