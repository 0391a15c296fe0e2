"""The client's and the commands' parsers read the same settings from a connection string.

They also refuse the same malformed strings. If they differed, two programs that were given the same
string could hold one lock at once. Only `ClientConfig(text)` is stricter: it also refuses a
string that has settings or asks for TLS.
"""

import asyncio
import os
import re

import pytest
import trio
from kazoo.hosts import collect_hosts

from coord import client
from coord.cli import connecting
from coord.cli.data import migrate
from coord.cli.ensemble import status
from coord.client._base.client_config import (
    ClientConfig,
    ClientConfigError,
    Hosts,
    Tls,
    for_any_client,
)
from tests.support.commands import coord_here, run_coord

SERVERS = (("a", 1), ("b", 2))
SIX = {"session_timeout": 6}


def meaning(chroot="/app", **settings):
    return ClientConfig(Hosts(SERVERS, chroot), **settings)


AS_FOR_KAZOO = ["/app/x", "/app-1.2_x", "/äpp", "/a=b", "/a@b", "/a:b", "/r&d", "/a+b", "/100%"]
AS_FOR_KAZOO += ["/a%2Fb", "/a%20b", "/$a", "/.app", "/app..", "/App", "/timeout", "/auth/tls"]
AS_FOR_KAZOO += ["/c#", "/c#/x", "/team#1", "/o\u2019neil", "/一\uff0c二", "/本A日"]

READ = {
    **{f"a:1,b:2{chroot}": meaning(chroot) for chroot in AS_FOR_KAZOO},
    **dict.fromkeys(
        [
            "a:1,b:2/app",
            "a:1,b:2/app/",
            "a:1,b:2//app//",
            "a:1/app,b:2/app",
            "a:1;b:2/app",
            "a:1, b:2 /app",
            "a:1\nb:2/app\r\n",
            "a:1,b:2/app\u00a0",
            "\ufeffa:1,b:2/app",
            '"a:1,b:2/app"',
            "a:1,b:2/app?",
            "zk://a:1,b:2/app",
            "ZK://a:1,b:2/app",
            "zookeeper://a:1,b:2/app",
            "tcp://a:1,tcp://b:2/app",
            "a:1,zk://b:2/app",
            '\ufeff"zk://a:1,b:2/app"\r\n',
            "zk://a:1%2Cb:2/%61pp",
        ],
        meaning(),
    ),
    **dict.fromkeys(
        [
            "a:1,b:2/app?session_timeout=6s",
            "a:1,b:2/app?timeout=6",
            "a:1,b:2/app/?timeout=6s&",
            "a:1/app,b:2/app?timeout=6s",
            "a:1,b:2/app ?timeout=6s",
            "'a:1,b:2/app?timeout=6s'\r\n",
            "\ufeffa:1,b:2/app?timeout=6s",
            "zk://a:1,b:2/app?timeout=6s",
        ],
        meaning(**SIX),
    ),
    "a:1,b:2?timeout=6s": meaning("", **SIX),
    "a:1,b:2/?timeout=6s": meaning("", **SIX),
    "a:1,b:2/a%2Fb?timeout=6s": meaning("/a%2Fb", **SIX),
    "a:1,b:2/本A日?timeout=6s": meaning("/本A日", **SIX),
    "a:1,b:2/c#?timeout=6s": meaning("/c#", **SIX),
    "zk://a:1,b:2/%E6%9C%ACA%E6%97%A5": meaning("/本A日"),
    "zk://a:1,b:2/jobs/timeout%3D5": meaning("/jobs/timeout=5"),
    "a:1,b:2/app?tls_ca=/etc/ca.pem": meaning(tls=Tls(ca="/etc/ca.pem")),
    "a:1,b:2/app?tls=true&timeout=6s": meaning(tls=True, **SIX),
    "ZKS://a:1,b:2/app": meaning(tls=True),
    "a:1,b:2/app?auth=digest:ann:s://e#t": meaning(auth="digest:ann:s://e#t"),
    "zk://a:1,b:2/what%3F/c%23/my%20app": meaning("/what?/c#/my app"),
}

REFUSED = {
    "no such setting": ["a:1/app?sessionTimeout=6000", "a:1/app?ssl=true"],
    "of the form name=value": ["a:1/app?tls", "a:1/what?ever"],
    'separate settings with "&"': [
        "a:1?auth=digest:ann:secret;tls=true",
        "a:1/app?timeout=6s?tls=true",
        "a:1?timeout=6&amp;tls=1",
    ],
    "is not a duration": [
        "a:1?timeout=6s/app",
        "a:1/app?timeout=6s#x",
        "a:1/x?timeout=6s,b:2/x",
    ],
    "write the servers before it": ["a:1/app?hosts=b:2/other"],
    'put a "?" before the settings': [
        "a:1/app&timeout=6s",
        "a:1/app/session_timeout=6s",
        "a:1/app:auth=digest:ann:secret",
        "a:1/app%3Ftls_ca%3Dca.pem",
        "zk://a:1/app%3Ftimeout=6s",
        "a:1/app\uff1ftimeout=6s",
    ],
    "start of settings or of a comment": ["a:1/app#prod", "zk://a:1/app#prod", "a:1/app&x=1"],
    "was not expanded": ["a:1/${APP}", "a:1/app/$ENV", "a:1/$(APP)", "a:1/{{app}}", "a:1/%APP%"],
    "leftover of quoting": ["a:1/app\\n", "a:1/app\\x", "a:1/app\u201d"],
    "looks like a separator": ["a:1/app\uff0fx"],
    "is not a valid path": [
        *(f"a:1/app{unseen}" for unseen in "\u200b\u00ad\u3164\ufe0f\x1b\udcff"),
        *("a:1/x/../app", "a:1/./app", "zk://a:1/%2E%2E/app", "zk://a:1/app%0A", "zk://a:1/%FF"),
    ],
    "different chroots": ["a:1/app,b:2", "a:1/app,b:2/other"],
    "For a space or a comma": ["a:1/my app", "a:1/a,b"],
    "the chroot would be read as a server": ["a:1/ app"],
    "has its port after the chroot": ["a/app:2181", "zk//a:2181/app", "zk:/a:2181/app"],
    "is not supported here": ["a:1,kafka://b:2/app", "a:1,zks://b:2/app"],
    "scheme must be": ["kafka://a:1/app", "https://a:1/app", "zk+tls://a:1", "jdbc:zk://a:1"],
    "pass the login as `auth`": ["ann:secret@a:1/app", "zk://ann:secret@a:1/app"],
    "is not an address": ["a:1/app;timeout=6s", "a:1/app # prod", "COORD_HOSTS=a:1", "a:1\\app"],
}
REFUSALS = [(text, cause) for cause, texts in REFUSED.items() for text in texts]

READERS = (
    ClientConfig.of,  # `connect` of each flavour, `shared`, and `coord serve --join`
    ClientConfig.from_url,
    lambda text: ClientConfig.from_env({"COORD_HOSTS": text}),
    connecting.client_config,  # --hosts
    status.config_for_status,
    lambda text: ClientConfig.from_env(migrate._environment_for(text)),  # --from
)

COMMANDS = (
    ("lock", "/x", "--", "true"),
    ("elect", "/x", "--", "true"),
    ("watch", "/x"),
    ("shell", "--", "ls", "/"),
    ("status",),
    ("member", "list"),
    ("settings",),
    ("backup", "take", "-"),
)


@pytest.fixture(autouse=True)
def no_settings(monkeypatch):
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)


@pytest.mark.parametrize(("text", "meant"), READ.items())
def test_all_flavours_and_commands_parse_a_connection_string_alike(text, meant):
    assert [read(text) for read in READERS] == [meant] * len(READERS)
    assert ClientConfig.of(for_any_client(text)) == meant, "the command of `coord lock`"
    if "?" in text or meant.tls:
        with pytest.raises(ClientConfigError, match=r"settings after|with the setting `tls`"):
            # like the key `hosts` of a file, whose settings have keys of their own
            ClientConfig(text)
    else:
        assert ClientConfig(text) == meant


@pytest.mark.parametrize("chroot", AS_FOR_KAZOO)
def test_a_chroot_is_the_one_that_kazoo_reads(chroot):
    assert collect_hosts(for_any_client(f"a:1;b:2{chroot}/")) == (list(SERVERS), chroot)


@pytest.mark.parametrize(("text", "cause"), REFUSALS)
def test_all_flavours_and_commands_refuse_a_malformed_string_with_the_cause(text, cause):
    for read in READERS:
        with pytest.raises(ClientConfigError, match=re.escape(cause)) as caught:
            read(text)
        assert "secret" not in str(caught.value)
    with pytest.raises(ClientConfigError):
        ClientConfig(text)


def test_tls_in_the_string_goes_over_the_environment():
    environ = {"COORD_HOSTS": "a?tls_ca=ca.pem", "COORD_TLS": "false"}
    assert ClientConfig.from_env(environ).tls == Tls(ca="ca.pem")


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command[0])
def test_each_command_refuses_before_it_connects(command):
    cut = command.index("--") if "--" in command else len(command)
    for text, cause in (("/app#prod", "a comment"), ("/app?tls_cafile=x", "no such setting")):
        done = run_coord(*command[:cut], "--hosts", f"127.0.0.1:1{text}", *command[cut:])
        assert done.returncode != 0
        assert cause in done.stderr
        assert "Traceback" not in done.stderr


def test_settings_in_the_string_do_not_change_which_lock_is_taken(hosts, zk):
    text = f"{hosts}?session_timeout=6s"

    async def see(connect):
        async with connect(text) as own:
            return own.session.timeout, len((await own.describe_lock("/x")).holders)

    with zk.lock("/x"), client.blocking.connect(text) as own:
        assert (own.session.timeout, len(own.describe_lock("/x").holders)) == (6, 1)
        assert trio.run(see, client.connect) == asyncio.run(see(client.asyncio.connect)) == (6, 1)
        assert coord_here("shell", "--hosts", text, "--", "ls", "/").stdout.split() == ["x"]
        for name in ("lock", "elect"):
            done = run_coord(name, "--hosts", text, "--no-wait", "/x", "--", "echo", "inside")
            assert (done.returncode, done.stdout) == (75, "")
