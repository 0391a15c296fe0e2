"""A pickled shared client has no password, unless `multiprocessing` pickles it."""

import copy
import pickle
from functools import partial
from multiprocessing.reduction import ForkingPickler

import pytest

from coord import client
from coord.client import blocking
from coord.client._flavours import shared

HOSTS = "127.0.0.1:1/app"
SHOP, ANN = "digest:shop:hunter2", "digest:ann:other"


@pytest.fixture(params=["blocking", "not waiting", "asyncio"])
def make(request):
    makers = {"not waiting": partial(blocking.shared, wait=False), "asyncio": client.asyncio.shared}
    return partial(makers.get(request.param, blocking.shared), HOSTS, session_timeout=7)


@pytest.fixture
def receive(monkeypatch):
    """Return a function that loads a pickle as a new process with these variables would."""

    def receive(data, **variables):
        monkeypatch.setattr(shared, "_clients", {})
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        return pickle.loads(data)

    monkeypatch.setattr(shared, "_clients", {})
    monkeypatch.delenv("COORD_HOSTS", raising=False)
    monkeypatch.delenv("COORD_AUTH", raising=False)
    return receive


@pytest.mark.parametrize("auth", [SHOP, "sasl:shop:hunter2", "token:hunter2:x", "digest:hunter2"])
@pytest.mark.usefixtures("receive")
def test_a_pickle_lacks_the_password_and_is_the_same_client_in_its_own_process(make, auth):
    zk, _later = make(auth=[auth]), make(auth=[ANN])
    assert b"hunter2" not in pickle.dumps({"zk": zk})
    assert pickle.loads(pickle.dumps(zk)) is copy.deepcopy(zk) is zk


@pytest.mark.parametrize("variables", [{}, {"COORD_HOSTS": "other:1,127.0.0.1:1"}])
def test_the_receiver_uses_the_login_of_its_environment(make, receive, variables):
    data = pickle.dumps(make(auth=[SHOP]))
    assert receive(data, COORD_AUTH=ANN, **variables) is make(auth=[ANN])


def test_a_process_without_a_login_passes_the_client_on(make, receive):
    forwarded = pickle.dumps(receive(pickle.dumps(make(auth=[SHOP]))))
    assert receive(forwarded, COORD_AUTH=SHOP) is make(auth=[SHOP])


@pytest.mark.parametrize("variables", [{}, {"COORD_HOSTS": "other:1", "COORD_AUTH": SHOP}])
def test_a_receiver_without_a_login_for_those_servers_fails_at_the_first_use(receive, variables):
    zk = receive(pickle.dumps(blocking.shared(HOSTS, auth=[SHOP])), **variables)
    with pytest.raises(client.ClientConfigError, match="a pickled client has no password"):
        zk.sync()


def test_multiprocessing_gets_the_password(make, receive):
    assert receive(ForkingPickler.dumps(make(auth=[SHOP]))) is make(auth=[SHOP])


def test_a_client_without_a_login_gets_none_from_its_receiver(make, receive):
    assert receive(pickle.dumps(make()), COORD_AUTH=ANN) is make()
