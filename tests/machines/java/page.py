"""Follows Kafka's steps in docs/moving/products.md, with the page's addresses on loopback."""

import re
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.machines.steps import run
from tests.support.pages import example, page
from tests.support.processes import four_letter_word
from tests.support.servers import PATIENT_MS, CoordEnsemble

RELAY = "10.0.0.9:2181"
"""Where `coord migrate` listens, as in docs/moving/from-zookeeper.md."""


def block(name: str) -> str:
    return example(page("moving/products"), f"kafka-{name}")


def follow(step: str, folder: Path) -> None:
    run("bash", "-euc", block(step), cwd=folder)


def add_addresses() -> None:
    for host in (1, 2, 3, 8, 9):
        run("ip", "address", "add", f"10.0.0.{host}/32", "dev", "lo")


class PageEnsemble(CoordEnsemble):
    """The replicas of the page's first step. `hosts` names their ports without TLS."""

    def __init__(self, folder: Path) -> None:
        follow("files", folder)
        self.made = folder / "coord-ensemble"
        super().__init__(folder, 3, tick_ms=PATIENT_MS)

    def command(self, replica: int) -> Sequence[str]:
        """Change only what replicas cannot share on one machine, and return the unit's command."""
        file = self.made / f"10.0.0.{replica}/coord.toml"
        own = {"data_dir": self.folder / f"data{replica}", "admin_address": f"[::1]:818{replica}"}
        text = file.read_text()
        for key, value in own.items():
            text = re.sub(rf"(?m)^{key} = .*", f'{key} = "{value}"', text)
        file.write_text(text)
        return [sys.executable, "-m", "coord", "serve", str(file)]

    def hosts_of(self, replicas) -> str:
        return ",".join(f"10.0.0.{replica}:2181" for replica in replicas)

    def send_word(self, replica: int, word: str, seconds: float) -> str:
        return four_letter_word((f"10.0.0.{replica}", 2181), word, seconds)

    @property
    def super_login(self) -> str:
        """The value of COORD_AUTH for the super user."""
        return re.search(r"(?m)^COORD_AUTH=(.*)", (self.made / "super.env").read_text())[1]
