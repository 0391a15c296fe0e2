"""Helpers for test programs that run as commands: option parsing, and a temporary ensemble."""

import argparse
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.servers import CoordEnsemble, ProcessEnsemble, ZooKeeperEnsemble

KINDS = {"coord": CoordEnsemble, "zookeeper": ZooKeeperEnsemble}


def options(
    description: str | None, arguments: Sequence[str] | None = None, **defaults: object
) -> argparse.Namespace:
    """Parse a command line that has one option for each keyword in `defaults`.

    A tuple lists the choices, and its first item is the default. A list allows several choices, and
    all are the default. False makes a flag. Any other value gives the option's type and default.
    """
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for name, default in defaults.items():
        option = f"--{name.replace('_', '-')}"
        if isinstance(default, tuple):
            parser.add_argument(option, choices=default, default=default[0])
        elif isinstance(default, list):
            parser.add_argument(option, nargs="*", choices=default, default=default)
        elif default is False:
            parser.add_argument(option, action="store_true")
        else:
            parser.add_argument(option, type=type(default), default=default)
    return parser.parse_args(arguments)


@contextmanager
def ensemble_of(kind: str = "coord", size: int = 3, **more: object) -> Iterator[ProcessEnsemble]:
    with TemporaryDirectory() as folder, KINDS[kind](Path(folder), size, **more) as ensemble:
        print_version(ensemble)
        yield ensemble


def print_version(ensemble: ProcessEnsemble) -> None:
    """Print the version that the running servers report, if they are ZooKeeper."""
    if ensemble.kind == "zookeeper":
        print("ZooKeeper", ensemble.metrics(1)["zk_version"].partition("-")[0], flush=True)
