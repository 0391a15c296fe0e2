"""Drives one headless Chromium over its DevTools pipe, which needs no driver and no port."""

import json
import os
import shutil
import subprocess
from base64 import b64decode
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.support.descriptors import readable
from tests.support.processes import PATIENCE_S, wait_for

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--disable-background-networking"),
    *("--disable-component-update", "--disable-sync", "--no-first-run", "--disable-extensions"),
    *("--remote-debugging-pipe", "--hide-scrollbars", "--no-proxy-server"),
    "--host-resolver-rules=MAP rebound.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    # Chromium refuses to start as root without it.
    *(["--no-sandbox"] if os.geteuid() == 0 else []),
)
SCREENS = {"desktop": (1280, 800), "tablet": (768, 1024), "phone": (360, 740)}
MISFITS = """[...document.querySelectorAll("body *")].filter((each) => {
    const box = each.getBoundingClientRect();
    if (!box.width || each.closest("svg, details:not([open]) form")) return false;
    const isCut = getComputedStyle(each).overflowX !== "visible" && !each.matches("input")
        && each.scrollWidth > each.clientWidth + 1;
    const isSliver = box.width < 60 && box.height > 60 && each.textContent.length > 8;
    const spills = each.matches(".locks th") && each.scrollWidth > each.clientWidth + 1;
    return box.right > %d + 1 || box.left < -1 || isCut || isSliver || spills;
}).map((each) => each.outerHTML.slice(0, 150))"""


class ChromiumTab:
    """A new tab in a headless Chromium, which a test drives by DevTools commands."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._to, self._from = process.stdin, process.stdout.fileno()
        self._unread, self._number, self._session = b"", 0, {}
        self.errors: list[str] = []
        """The page's uncaught exceptions, and its calls of `console.error`."""
        self.questions: list[str] = []
        """The kinds of the browser's own dialogs, such as "beforeunload"."""
        self.agrees = True
        """How to answer those dialogs."""
        target = self.call("Target.createTarget", url="about:blank")
        self._session = self.call("Target.attachToTarget", **target, flatten=True)
        self.call("Runtime.enable")
        self.call("Page.enable")
        self.use("desktop", "light")

    def call(self, method: str, **params: object) -> Any:
        number = self._send(method, **params)
        while (message := self._next()).get("id") != number:
            if message.get("method") == "Page.javascriptDialogOpening":
                self.questions.append(message["params"]["type"])
                self._send("Page.handleJavaScriptDialog", accept=self.agrees)
            is_error = message.get("params", {}).get("type") == "error"
            if is_error or message.get("method") == "Runtime.exceptionThrown":
                self.errors.append(str(message["params"]))
        assert "result" in message, message
        return message["result"]

    def _send(self, method: str, **params: object) -> int:
        self._number += 1
        request = {"id": self._number, "method": method, "params": params, **self._session}
        self._to.write(json.dumps(request).encode() + b"\0")
        self._to.flush()
        return self._number

    def _next(self) -> Any:
        while b"\0" not in self._unread:
            assert readable([self._from], 2 * PATIENCE_S), "Chromium is silent"
            piece = os.read(self._from, 1 << 20)
            assert piece, "Chromium has ended"
            self._unread += piece
        message, _, self._unread = self._unread.partition(b"\0")
        return json.loads(message)

    def use(self, screen: str, theme: str) -> None:
        width, height = SCREENS[screen]
        size = {"width": width, "height": height, "deviceScaleFactor": 1}
        self.call("Emulation.setDeviceMetricsOverride", **size, mobile=screen == "phone")
        wishes = {"prefers-color-scheme": theme, "prefers-reduced-motion": "reduce"}
        features = [{"name": name, "value": value} for name, value in wishes.items()]
        self.call("Emulation.setEmulatedMedia", features=features)

    def open(self, url: str) -> None:
        """Load a page afresh."""
        self.leave()
        self.call("Page.navigate", url=url)
        wait_for(lambda: self.run("location.host && document.readyState") == "complete", url)

    def leave(self) -> None:
        """Close the page. Chromium may hang if the next navigation overtakes this one."""
        self.call("Page.navigate", url="about:blank")
        wait_for(lambda: self.run("location.href") == "about:blank", "a blank page")

    def run(self, script: str) -> Any:
        done = self.call(
            "Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True
        )
        assert "exceptionDetails" not in done, done
        return done["result"].get("value")

    def texts(self, selector: str) -> list[str]:
        """The texts of the visible elements that match."""
        found = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return [*self.run(f"{found}.filter((e) => e.checkVisibility()).map((e) => e.textContent)")]

    def rows(self, selector: str) -> list[list[str]]:
        """Return the cell texts of each body row of the tables inside the matching elements."""
        found = f"[...document.querySelectorAll({json.dumps(f'{selector} tbody tr')})]"
        script = f"{found}.map((row) => [...row.cells].map((cell) => cell.textContent))"
        return [[cell.replace("\xa0", " ") for cell in row] for row in self.run(script)]

    def shows(self, selector: str, text: str = "") -> str:
        """Wait for a visible matching element whose text contains `text`, and return its text."""
        try:
            return wait_for(lambda: next((t for t in self.texts(selector) if text in t), ""), text)
        except TimeoutError as error:
            error.add_note(f"{self.errors}\n{self.run('document.body.innerText')}")
            raise

    def click(self, text: str, within: str = "body") -> None:
        wait_for(lambda: self.try_click(text, within), f"a button {text}")

    def try_click(self, text: str, within: str = "body") -> bool:
        """Click the last visible, enabled button or <summary> with this text; False if none."""
        found = f"""[...document.querySelectorAll("{within} :is(button, summary):not(:disabled)")]
            .findLast((each) => each.checkVisibility() && each.textContent == {json.dumps(text)})"""
        return bool(self.run(f"((it) => (it?.click(), !!it))({found})"))

    def fill(self, selector: str, text: str) -> None:
        self.run(f"document.querySelector({json.dumps(selector)}).value = {json.dumps(text)}")

    def type(self, selector: str, text: str) -> None:
        """Type at the cursor of a field, as a user does."""
        found = f"document.querySelector({json.dumps(selector)})"
        wait_for(lambda: self.run(f"({found}?.focus(), !!{found})"), selector)
        self.call("Input.insertText", text=text)

    def value(self, selector: str) -> str:
        return str(self.run(f"document.querySelector({json.dumps(selector)}).value"))

    def press_escape(self) -> None:
        for kind in ("rawKeyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key="Escape", windowsVirtualKeyCode=27)

    def point_at(self, x: int, y: int) -> None:
        """Click with the mouse."""
        for kind in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def check_layout(self, name: str) -> None:
        """Check, at each screen size, that no element is cut off or squeezed into a narrow column.

        If the variable CONSOLE_PICTURES names a folder, save a screenshot of each screen size and
        theme there.
        """
        folder = os.environ.get("CONSOLE_PICTURES")
        for screen, (width, height) in reversed(SCREENS.items()):
            for theme in ("dark", "light") if folder else ("light",):
                self.use(screen, theme)
                if folder:
                    whole = "document.querySelector(':modal') ? 0 : document.body.scrollHeight"
                    clip = {"x": 0, "y": 0, "width": width, "height": max(height, self.run(whole))}
                    options = {"clip": clip | {"scale": 1}, "captureBeyondViewport": True}
                    picture = self.call("Page.captureScreenshot", **options)["data"]
                    Path(folder, f"{name}-{screen}-{theme}.png").write_bytes(b64decode(picture))
            wait_for(partial(self._fits, width), f"{name} fits")

    def _fits(self, width: int) -> bool:
        return not self.run(MISFITS % width)


@contextmanager
def chromium(profile: Path) -> Iterator[ChromiumTab]:
    """Start the browser; it reads commands from descriptor 3, and answers on 4."""
    assert CHROMIUM is not None
    shell = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh"]
    command = [*shell, CHROMIUM, *FLAGS, f"--user-data-dir={profile}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield ChromiumTab(process)
        finally:
            process.terminate()
