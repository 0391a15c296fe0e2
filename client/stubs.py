"""Keeps asyncio.pyi and blocking.pyi up to date in a checkout.

A build generates these stubs, and a type checker reads them instead of the sources. In an editable
installation the sources may change after the build, as by `git pull`.
"""

from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from coord.client.logs import LibraryLog

CLIENT = Path(__file__).resolve().parent
GENERATOR = CLIENT.parent / ".build" / "stub.py"

_log = LibraryLog("stubs")


def refresh() -> None:
    """Write the stubs again if a source is newer. An installed package has no generator."""
    try:
        if GENERATOR.exists() and _are_stale():
            spec = spec_from_file_location("stub", GENERATOR)
            assert spec is not None
            assert spec.loader is not None
            spec.loader.exec_module(generator := module_from_spec(spec))
            generator.write()
    except Exception as error:  # noqa: BLE001  (the program runs without them)
        _log.warning(
            "editors and type checkers may see outdated types of the client: run python %s (%r)",
            GENERATOR,
            error,
        )


def _are_stale() -> bool:
    stubs = [CLIENT / "asyncio.pyi", CLIENT / "blocking.pyi"]
    if not all(each.exists() for each in stubs):
        return True
    written = min(each.stat().st_mtime for each in stubs)
    return any(each.stat().st_mtime > written for each in (GENERATOR, *CLIENT.rglob("[!.]*.py")))
