"""Measure how soon each page of the web console appears, and how long it delays a client's writes.

    python -m benchmarks console --children 100000 --sessions 5000

Three replicas get one znode with many children, and many sessions. Each session has an ephemeral
znode, and every fifth waits for the same lock. The leader's console is then asked for each page,
while another client writes there every 5 ms. The columns are:

    answer   the longest time until the replica has answered
    cpu      the processor time of the replica's loop for a first answer, without the writes
    write    the longest write meanwhile
    loop     the processor time of the replica's loop during one write, which varies less
    browser  the time from opening the address until Chromium has drawn the page, if it is installed

Another table has the processor time of the replica's loop, in ms per second, while one viewer and
while five viewers keep a page open for --seconds. The idle replica's own time is subtracted. In the
rows "... apart", each viewer is at another place in the list. --no-pages prints only this table.

--checkout runs the replicas from another clone, to compare releases. A release that does not know a
page's parameters shows another page, or "-" in the last column.
"""

import json
import resource
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from multiprocessing import Pipe
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event
from typing import NamedTuple

from benchmarks.neighbour_loads import fill
from benchmarks.neighbour_run import SESSION_MS, NeighbourRun, loop_seconds, read_on
from benchmarks.neighbours import CoordWithConsole
from coord.programs.failover import znodes
from coord.programs.failover.rules.state import Election, Phase, Report
from tests.support.browser import CHROMIUM, ChromiumTab, chromium
from tests.support.probe import Probe
from tests.support.processes import REPOSITORY
from tests.support.runs import options, print_version

EPHEMERAL, SEQUENTIAL = 1, 2
CONNECTING = 50
DRAWN_WITHIN_MS = 5000
POLL_S = 2.0
VIEWERS = 5
DRAWN = """new Promise((done) => setInterval(() => {
    if (document.querySelector(%s)) done(performance.now() / 1000);
    else if (performance.now() > %d) done(null);
}, 5))"""


class ConsolePage(NamedTuple):
    """A page: what it asks the replica, its address, and an element that shows it to be drawn."""

    request: str
    address: str
    selector: str = ".card"


def pages(session: int) -> dict[str, ConsolePage]:
    """Return the pages by title. `session` is the id of some session."""
    waiters = "text=/lock&after:/lock=1+0000000000000000500"
    return {
        "ensemble": ConsolePage("ensemble", "ensemble", ".summary"),
        "children": ConsolePage("znode?path=/wide", "tree/wide", ".children li"),
        "late children": ConsolePage("znode?path=/wide&after=n9", "tree/wide?after=n9"),
        "a child": ConsolePage("znode?path=/wide/n9", "tree/wide/n9"),
        "search": ConsolePage("search?path=/wide&text=n1", "tree/wide?text=n1", "[href*='/n1']"),
        "locks": ConsolePage("locks?summary=1", "locks"),
        "late waiters": ConsolePage(f"locks?summary=1&{waiters}", f"locks?{waiters}"),
        "fail-overs": ConsolePage("locks?summary=1&text=/db", "locks?kind=failover", ".failover"),
        "readers": ConsolePage("readers", "readers", ".verdict"),
        "sessions": ConsolePage("sessions", "sessions"),
        "sessions by text": ConsolePage("sessions?text=:4", "sessions?text=:4"),
        "sessions by path": ConsolePage("sessions?text=/owned", "sessions?text=/owned"),
        "a session": ConsolePage(f"sessions?id={session:#x}", f"sessions?id={session:#x}"),
        "top": ConsolePage("top", "top", ".view p"),
    }


class CheckoutEnsemble(CoordWithConsole):
    """Replicas that run the code of some clone."""

    def __init__(self, folder: Path, size: int, checkout: Path) -> None:
        self._checkout = checkout
        super().__init__(folder, size)

    def environment(self) -> dict[str, str]:
        return {"PYTHONPATH": str(self._checkout)}


def populate(run: NeighbourRun, children: int, sessions: int) -> int:
    """Create the znodes and the sessions, and return the id of the last session."""
    client = run.client()
    fill(client, "/wide", children)
    for path in ("/owned", "/lock"):
        client.create(path)
    client.create("/db", b"a")
    client.create(f"/db{znodes.STATE}", znodes.encoded(Election(Phase.PRIMARY, "a", 1)))
    client.create(f"/db{znodes.member('a')}", znodes.encoded(Report()), flags=EPHEMERAL)

    def connect(number: int) -> int:
        owner = Probe(
            run.ensemble.address(1 + number % len(run.ensemble.ids)), timeout_ms=SESSION_MS
        )
        run.callback(owner.drop)
        path = f"/owned/{number}-" if number % 5 else f"/lock/{number:032x}__lock__"
        owner.create(path, flags=EPHEMERAL | SEQUENTIAL)
        return owner.session.id

    with ThreadPoolExecutor(CONNECTING) as threads:
        return [*threads.map(connect, range(sessions))][-1]


def answer_seconds(run: NeighbourRun, page: ConsolePage) -> float:
    began = time.monotonic()
    with closing(HTTPConnection(*run.admin_address, timeout=60)) as console:
        console.request("GET", f"/console/{page.request}")
        told = json.load(console.getresponse())
    assert "error" not in told, told
    return time.monotonic() - began


def browser_seconds(run: NeighbourRun, page: ConsolePage, tab: ChromiumTab) -> float | None:
    tab.open("http://{}:{}/console#{}".format(*run.admin_address, page.address))
    seconds: float | None = tab.run(DRAWN % (json.dumps(page.selector), DRAWN_WITHIN_MS))
    tab.call("Page.navigate", url="about:blank")  # or it would go on asking
    return seconds


def row(run: NeighbourRun, page: ConsolePage, rounds: int, tab: ChromiumTab | None) -> str:
    leader = run.ensemble.leader()
    pid = run.ensemble.processes[leader].pid
    used_s = loop_seconds(pid)
    answers = [answer_seconds(run, page)]
    used_s = loop_seconds(pid) - used_s
    ours, theirs = Pipe()
    with ThreadPoolExecutor(1) as thread, ours:
        writer = thread.submit(read_on, run.ensemble.address(leader), pid, theirs, writes=True)
        writer.add_done_callback(lambda _: theirs.close())
        ours.recv()
        for _ in range(rounds):
            time.sleep(4 * answers[-1])  # until the replica no longer reuses its scan
            answers.append(answer_seconds(run, page))
        ours.send(None)
        writes = ours.recv()
    drawn = browser_seconds(run, page, tab) if tab else None
    figures = max(answers), used_s, writes["wait_s"], writes["loop_s"], drawn
    return "".join(f"{'-' if each is None else round(1000 * each):>12}" for each in figures)


def viewed(session: int) -> dict[str, list[str]]:
    """Return, by title, the request of each of the viewers."""
    places = [1 + (session - 1) * each // (VIEWERS + 1) for each in range(VIEWERS)]
    return {
        "sessions": ["sessions"] * VIEWERS,
        "locks": ["locks?summary=1"] * VIEWERS,
        "sessions apart": [f"sessions?after={'9' * 10}{each:016x}" for each in places],
        "locks apart": [f"locks?summary=1&after:/lock=1+{e // VIEWERS:019}" for e in places],
    }


def loop_share(run: NeighbourRun, requests: Sequence[str], seconds: float) -> float:
    """Return the share of the time that the replica's loop works, while each request has a viewer.

    As in a browser, a viewer asks again 2 s after an answer. The viewers are evenly staggered.
    """
    ports = run.ensemble.spare_ports
    (pid,) = (e.pid for n, e in run.ensemble.processes.items() if ports[n] == run.admin_address[1])
    is_over = Event()

    def view(number: int, request: str) -> None:
        pause_s = number * POLL_S / len(requests)
        while not is_over.wait(pause_s):
            answer_seconds(run, ConsolePage(request, ""))
            pause_s = POLL_S

    with ThreadPoolExecutor(VIEWERS) as threads:
        viewers = [threads.submit(view, *each) for each in enumerate(requests)]
        time.sleep(min(seconds, 1.5 * POLL_S))  # until all have begun, or earlier ones have ended
        used_s, began = loop_seconds(pid), time.monotonic()
        time.sleep(seconds)
        share = (loop_seconds(pid) - used_s) / (time.monotonic() - began)
        is_over.set()
        for each in viewers:
            each.result()
    return share


def print_viewers(run: NeighbourRun, session: int, seconds: float, rounds: int) -> None:
    """Measure all cells in turn, in each round: the idle replica's own time drifts."""
    pages = viewed(session)
    cells = {("idle", 0): [], **{(e, n): pages[e][:n] for e in pages for n in (1, VIEWERS)}}
    ms = dict.fromkeys(cells, 0.0)
    for _ in range(rounds):
        for cell, requests in cells.items():
            ms[cell] += 1000 * loop_share(run, requests, seconds) / rounds
    idle = ms["idle", 0]
    print(f"{f'idle: {idle:.0f} ms/s':<18}{'1 viewer':>12}{f'{VIEWERS} viewers':>12}")
    for title in pages:
        print(f"{title:<18}" + "".join(f"{ms[title, n] - idle:>12.0f}" for n in (1, VIEWERS)))


def main(arguments: Sequence[str]) -> None:
    """Run the benchmark."""
    given = options(
        __doc__,
        arguments,
        children=100_000,
        sessions=5000,
        replicas=3,
        rounds=3,
        checkout=REPOSITORY,
        seconds=15.0,
        no_browser=False,
        no_pages=False,
    )
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)  # type: ignore[attr-defined,unused-ignore]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # type: ignore[attr-defined,unused-ignore]
    has_browser = CHROMIUM and not (given.no_browser or given.no_pages)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(ignore_cleanup_errors=True)))
        tab = stack.enter_context(chromium(folder / "profile")) if has_browser else None
        ensemble = stack.enter_context(
            CheckoutEnsemble(folder, given.replicas, given.checkout.resolve())
        )
        print_version(ensemble)
        run = stack.enter_context(NeighbourRun(lambda: ensemble))
        session = populate(run, given.children, given.sessions)
        print_viewers(run, session, given.seconds, given.rounds)
        if given.no_pages:
            return
        headings = ("answer", "cpu", "write", "loop", "browser")
        print(" " * 18 + "".join(f"{each + ' ms':>12}" for each in headings))
        for title, page in pages(session).items():
            print(f"{title:<18}{row(run, page, given.rounds, tab)}", flush=True)
