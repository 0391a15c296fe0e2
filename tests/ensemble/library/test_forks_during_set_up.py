"""A process forks while another thread is inside OpenSSL or the resolver, as a web server can."""

import os

import pytest

from tests.support.certificates import Authority
from tests.support.commands import run_python
from tests.support.secure_servers import SecureCoordEnsemble

pytestmark = pytest.mark.skipif(not hasattr(os, "fork"), reason="needs a system such as Linux")

PRELUDE = """
import functools, os, signal, sys, threading, time, warnings
from coord import client
from coord.base.host import forks

warnings.simplefilter("ignore", DeprecationWarning)  # of a fork beside threads
print = functools.partial(print, flush=True)
began, may_end = threading.Event(), threading.Event()

def work(seconds):
    with forks.delaying_forks(seconds):
        began.set()
        may_end.wait()

def start(*arguments, target=work):
    threading.Thread(target=target, args=arguments, daemon=True).start()

def fork(in_child=int):
    if not (child := os.fork()):
        signal.alarm(30)
        os._exit(in_child() or 0)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
"""

FIRST_CONTEXTS = """
def forks_during_the_first_context():
    (thread := threading.Thread(target=tls.context)).start()
    statuses = []
    while thread.is_alive() and not statuses:
        time.sleep(0.0005)
        statuses.append(fork(lambda: tls.context() and 0))
    return any(statuses)

tls = client.Tls(ca=sys.argv[1])
print(any(fork(forks_during_the_first_context) for _ in range(15)))
"""

CALLS_OF_A_FIRST_CONNECTION = """
import socket, ssl
from coord.client import blocking

calls = set()
RISKY = {"load_verify_locations", "_wrap_bio", "do_handshake", "read", "getaddrinfo"}

def note(frame, event, function):
    if event == "c_call" and function.__name__ in RISKY - {name for name, _ in calls}:
        is_numeric = frame.f_locals.get("flags") == socket.AI_NUMERICHOST
        if frame.f_globals["__name__"] in ("ssl", "socket") and not is_numeric:
            threads = [thread for thread, _ in forks._blocks.copy().values()]
            calls.add((function.__name__, threading.get_ident() in threads))

threading.setprofile(note)
blocking.shared(os.environ["COORD_HOSTS"].replace("127.0.0.1", "localhost"), auth=(),
                tls=client.Tls(ca=os.environ["COORD_TLS_CA"], check_hostname=False)).session
print(calls == {(name, True) for name in RISKY} or calls)
"""


def printed(code, *arguments, first="", **environment):
    return run_python("-c", first + PRELUDE + code, *arguments, **environment).strip()


def test_a_child_that_is_forked_during_the_first_tls_context_can_make_its_own(tmp_path):
    assert printed(FIRST_CONTEXTS, str(Authority(tmp_path).path)) == "False"


def test_a_first_connection_enters_openssl_and_the_resolver_only_where_a_fork_waits(tmp_path):
    with SecureCoordEnsemble(tmp_path, 1) as secure:
        assert printed(CALLS_OF_A_FIRST_CONNECTION, **secure.super_variables) == "True"


def test_a_fork_waits_for_the_work_of_another_thread():
    code = """
forks.WAIT_SECONDS = 600
start(600)
began.wait()
threading.Timer(0.2, may_end.set).start()
print(fork(may_end.is_set))
"""
    assert printed(code) == "1"


def test_work_that_hangs_delays_no_other_work_and_forks_only_until_its_time_limit():
    code = """
start(0.3)
began.wait()
with forks.delaying_forks(600):  # nor does a fork wait for its own thread
    print(fork(), fork())
"""
    assert printed(code) == "0 0"


def test_no_work_begins_during_a_fork_and_the_child_can_begin_its_own():
    code = """
def begin_late():
    while forks._forking.acquire(blocking=False):
        forks._forking.release()
    threading.Timer(0.2, may_end.set).start()
    with forks.delaying_forks():
        late.append(True)

def in_child():
    start(target=lambda: (work(1), done.set()))
    return len(late) + (not done.wait(20))

late, done = [], threading.Event()
forks.WAIT_SECONDS = 600
start(600)
began.wait()
start(target=begin_late)
print(fork(in_child))
"""
    assert printed(code) == "0"


def test_another_fork_hook_can_wait_for_work_that_begins_during_the_fork():
    """A fork hook may wait for another thread to enter `delaying_forks`, without a deadlock.

    coord's own hook keeps threads out during a fork, but only for `WAIT_SECONDS`. Python calls the
    test's hook after coord's, because the test's is registered earlier.
    """
    hook = "import os; os.register_at_fork(before=lambda: (start(600), print(began.wait(60))))"
    assert printed("forks.WAIT_SECONDS = 0.2; fork()", first=hook) == "True"


def test_the_first_lookup_of_srv_records_imports_nothing_that_a_fork_could_interrupt():
    code = """
import dns.asyncresolver, dns.message, dns.rrset, socket, trio
from coord.client._connection.srv_records import SrvRecords

def answer():
    query, caller = listening.recvfrom(512)
    response = dns.message.make_response(dns.message.from_wire(query))
    response.answer.append(dns.rrset.from_text("_zk._tcp.a.", 60, "IN", "SRV", "0 0 1 one."))
    response.authority.append(dns.rrset.from_text("a.", 60, "IN", "NS", "one."))
    response.additional.append(dns.rrset.from_text("one.", 60, "IN", "A", "127.0.0.1"))
    listening.sendto(response.to_wire(), caller)

async def look_up():
    before = set(sys.modules)
    start(target=answer)
    print(await SrvRecords("_zk._tcp.a.").look_up(), sys.modules.keys() - before)

with socket.socket(type=socket.SOCK_DGRAM) as listening:
    listening.bind(("127.0.0.1", 0))
    resolver = dns.asyncresolver.default_resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = ["127.0.0.1"], listening.getsockname()[1]
    trio.run(look_up)
"""
    assert printed(code) == "[('one', 1)] set()"
