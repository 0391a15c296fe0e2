"""A uvicorn that lacks what the gateway uses is found at the start, with a version to install."""

import asyncio
import sys
from types import SimpleNamespace

import pytest
import uvicorn
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle

from coord.base.host.installer import install_command
from coord.programs.gateway.uvicorn_check import TESTED_UVICORN, UnfitUvicornError, check_uvicorn
from tests.support.pages import ROOT

PROTOCOL_MODULE = "uvicorn.protocols.http.httptools_impl"
MAKE_PROTOCOL = HttpToolsProtocol.__init__
SEND = RequestResponseCycle.send


def writing_by(write):
    """Return a `send` for uvicorn that passes its transport and a whole response to `write`."""

    async def send(cycle, message):
        if message["type"] == "http.response.start":
            cycle.start = message
            return
        transport, pieces = cycle.transport, []
        cycle.transport = SimpleNamespace(write=pieces.append)
        await SEND(cycle, cycle.start)
        await SEND(cycle, message)
        write(transport, pieces)

    return send


CHANGES = {
    "a module has moved": lambda patch: patch.setitem(sys.modules, PROTOCOL_MODULE, None),
    "a class has moved": lambda patch: patch.delattr("uvicorn.server.ServerState"),
    "a setting is gone": lambda patch: patch.setattr(uvicorn.Config, "__init__", lambda _: None),
    "the protocol has other parameters": lambda patch: patch.setattr(
        HttpToolsProtocol, "__init__", lambda _self, _config: None
    ),
    "the state does not reach the application": lambda patch: patch.setattr(
        HttpToolsProtocol,
        "__init__",
        lambda self, config, server_state, _state: MAKE_PROTOCOL(self, config, server_state, {}),
    ),
    "input is read in another way": lambda patch: patch.delattr(HttpToolsProtocol, "data_received"),
    "the head and the body are written together": lambda patch: patch.setattr(
        RequestResponseCycle,
        "send",
        writing_by(lambda transport, pieces: transport.write(b"".join(pieces))),
    ),
}


@pytest.fixture
def unimported(monkeypatch):
    """Make the check import `connections` anew, as at a start."""
    from coord.programs.gateway import connections

    monkeypatch.setattr("coord.programs.gateway.connections", connections)
    monkeypatch.delitem(sys.modules, connections.__name__)


@pytest.mark.short
@pytest.mark.sampled
def test_the_installed_uvicorn_passes_in_silence(caplog):
    asyncio.run(check_uvicorn())
    assert caplog.text == ""


@pytest.mark.usefixtures("unimported")
@pytest.mark.parametrize("change", CHANGES)
def test_a_changed_uvicorn_is_refused_with_the_version_to_install(monkeypatch, change):
    CHANGES[change](monkeypatch)
    with pytest.raises(UnfitUvicornError, match=f"cannot use uvicorn {uvicorn.__version__}") as no:
        asyncio.run(check_uvicorn())
    assert str(no.value).endswith(install_command(f"uvicorn=={TESTED_UVICORN}"))


@pytest.mark.usefixtures("unimported")
def test_uvicorn_is_not_blamed_for_a_missing_package(monkeypatch):
    monkeypatch.delitem(sys.modules, PROTOCOL_MODULE)
    monkeypatch.setitem(sys.modules, "httptools", None)
    with pytest.raises(ModuleNotFoundError, match="httptools"):
        asyncio.run(check_uvicorn())


def test_a_uvicorn_that_calls_writelines_does_not_bypass_the_gateways_transport(monkeypatch):
    def write(transport, pieces):
        transport.write(pieces[0])
        transport.writelines(pieces[1:])

    monkeypatch.setattr(RequestResponseCycle, "send", writing_by(write))
    asyncio.run(check_uvicorn())


def test_the_image_has_the_tested_version():
    assert f" uvicorn=={TESTED_UVICORN}\n" in (ROOT / "docs/deployment/Containerfile").read_text()
