"""Takes the README's picture: the console of three real replicas, with a lock and an election.

`python3 -m tests.ensemble.console.picture [FILE]` needs Chromium. The default FILE is
docs/console.png.
"""

import sys
import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

from coord.client import blocking
from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.support.browser import CHROMIUM, ChromiumTab, chromium
from tests.support.pages import ROOT
from tests.support.processes import wait_for

LOCK = "/jobs/report"
ELECTION = "/leaders/web"
CONTENDERS = {"web-1": ELECTION, "web-2": ELECTION, "cron-a": LOCK, "cron-b": LOCK, "cron-c": LOCK}
SETTINGS = b'{"rate": 5.0, "pool": {"size": 20}}'
WIDTH = 1040
SCALE = 1.25
APART_S = 2
"""The contenders arrive this far apart, so that the page shows different ages."""


def photograph(tab: ChromiumTab, url: str) -> bytes:
    """Return the Locks page as PNG, cut off below its last card."""
    size = {"width": WIDTH, "height": 800, "deviceScaleFactor": SCALE, "mobile": False}
    tab.call("Emulation.setDeviceMetricsOverride", **size)
    tab.open(url)
    tab.shows(".verdict", "2 holders, 3 waiting")
    wait_for(lambda: all("replica" in row[4] for row in tab.rows(".card")), "the clients are known")
    height = tab.run("document.querySelector('.view').getBoundingClientRect().bottom") + 16
    clip = {"x": 0, "y": 0, "width": WIDTH, "height": height, "scale": 1}
    return b64decode(tab.call("Page.captureScreenshot", clip=clip)["data"])


def main(target: Path) -> None:
    def hold(recipe):
        with recipe:
            done.wait()

    done = Event()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        ensemble = stack.enter_context(AdminEnsemble(folder, 3))
        hosts = [ensemble.hosts_of([1 + place % 3]) for place in range(len(CONTENDERS))]
        clients = [stack.enter_context(blocking.connect(each)) for each in hosts]
        clients[0].create("/config", SETTINGS)
        threads = stack.enter_context(ThreadPoolExecutor(len(CONTENDERS)))
        stack.callback(done.set)
        for zk, (name, path) in zip(clients, CONTENDERS.items(), strict=True):
            threads.submit(hold, (zk.lock if path == LOCK else zk.lead)(path, name.encode()))
            time.sleep(APART_S)
        tab = stack.enter_context(chromium(folder / "profile"))
        url = f"http://127.0.0.1:{ensemble.spare_ports[1]}/console#locks"
        target.write_bytes(photograph(tab, url))
    sys.stdout.write(f"Wrote {target}: {target.stat().st_size:,} bytes\n")


if __name__ == "__main__":
    if CHROMIUM is None:
        sys.exit("The picture needs Chromium: install Debian's package chromium")
    main(Path(sys.argv[1]) if sys.argv[1:] else ROOT / "docs/console.png")
