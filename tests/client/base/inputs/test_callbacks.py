"""The client tells async callbacks from plain ones even if they are mocks, as in users' tests."""

from functools import partial
from unittest.mock import AsyncMock, MagicMock, Mock, create_autospec  # noqa: TID251

import pytest

from coord.client._base.inputs.callbacks import is_async, plain_for_threads


class Server:
    def shutdown(self):
        pass

    async def drain(self):
        pass


SPECS = [None, Server, Server.shutdown, Server().shutdown, partial(Server.shutdown, None)]


@pytest.mark.parametrize("kind", [Mock, MagicMock])
@pytest.mark.parametrize("spec", SPECS)
def test_a_mock_with_a_spec_is_a_plain_callback(kind, spec):
    callback = kind(spec=spec)
    assert not is_async(partial(callback))
    plain_for_threads("on_lost", callback)()
    callback.assert_called_once()


@pytest.mark.parametrize("spec", [*SPECS, Server.drain, Server().drain])
def test_an_async_mock_is_async(spec):
    assert is_async(AsyncMock(spec=spec))


@pytest.mark.parametrize("make", [Mock, MagicMock, partial(create_autospec, instance=True)])
def test_the_methods_of_a_mocked_class_are_async_as_the_class_declares(make):
    server = make(Server)
    assert (is_async(server.shutdown), is_async(server.drain)) == (False, True)
