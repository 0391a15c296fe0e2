"""Java flags that affect who may connect, when they are set in ZooKeeper's shell scripts.

The tests check which flags coord obeys, and that it warns if a script leaves a value uncertain.
"""

import shutil
from pathlib import Path

import pytest

from coord.server.config import ConfigError, load
from coord.server.config.security_warnings import warnings_for_file
from tests.support.certificates import Authority
from tests.support.commands import run
from tests.support.secure_servers import key_store

AUTH = "-Dzookeeper.ssl.clientAuth"
NONE = f"{AUTH}=none"
TRUST = "ssl.trustStore.location"


@pytest.fixture
def read(tmp_path, monkeypatch):
    """Return a function that loads a TLS zoo.cfg with a java.env, giving config and warnings."""
    monkeypatch.chdir(tmp_path)
    key_store(Authority(tmp_path), "server")

    def read(script, lines=f"{TRUST}=authority.pem"):
        Path("java.env").write_text(script)
        secure = "dataDir=.\nsecureClientPort=2281\nssl.keyStore.location=server.pem\n"
        Path("zoo.cfg").write_text(secure + lines)
        config = load(Path("zoo.cfg"))
        return config, [*warnings_for_file(config)]

    return read


@pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")
@pytest.mark.parametrize(
    "script",
    [
        f'export SERVER_JVMFLAGS="$SERVER_JVMFLAGS \\\n {NONE}"  # if it\'s needed',
        f"TLS='{NONE}'; JVMFLAGS=\"-Xmx$(echo 1)g ${{TLS}}\"",
        f"WHO=want\nJVMFLAGS={AUTH}=$WHO\nJVMFLAGS+=' -Xmx1g'",
        f"JVMFLAGS={AUTH}=want\nSERVER_JVMFLAGS={NONE}",
        f"JVMFLAGS={NONE}\nJVMFLAGS={AUTH}=want",
        f"if false; then :; fi\nf() {{ :; }}\ncase a in (a) ;; b) ;; esac\nJVMFLAGS={NONE}",
        f"cat > /dev/null <<'END'\nif it's\nEND\nJVMFLAGS={NONE}",
        f'JVMFLAGS={NONE}\nif false; then JVMFLAGS="$JVMFLAGS -Xmx1g"; fi',
        f'false && JVMFLAGS={NONE}\nJVMFLAGS="$JVMFLAGS {AUTH}=want"',
        f"false && JVMFLAGS={AUTH}=need",
        f"SERVER_JVMFLAGS={AUTH}=want\nTLS={NONE}\nCLIENT_JVMFLAGS=$TLS",
        f'CLIENT_JVMFLAGS={NONE}\ntest -n "$CLIENT_JVMFLAGS"',
        "TLS=-Dzookeeper.ssl.trustStore.type=JKS\nCLIENT_JVMFLAGS=$TLS",
        f': <<END\nexport CLIENT_JVMFLAGS="-Xmx1g {NONE}"\n# JVMFLAGS={NONE}\nEND',
        f'JVMFLAGS="{NONE} #1"\nJVMFLAGS="$JVMFLAGS {AUTH}=need"',
        f"((M = 1 << 10))\nJVMFLAGS={NONE}",
        f"((M = (2 * (1)) << 9))\n: <<END\nit's\nEND\nJVMFLAGS={NONE}",
        f"M=$(\n # the host's (half\n echo 1\n)\nJVMFLAGS={NONE}",
        f"M=$(# it's\n echo $# a#b \\ #)\nJVMFLAGS={NONE}",
        f"M=`\n # it's\n echo 1`\nJVMFLAGS={NONE}",
        f'JVMFLAGS="-Xmx`echo 1 # it\'s`g {NONE}"',
        f". /dev/null\nJVMFLAGS={NONE}",
        "TLS=-Dzookeeper.ssl.ocsp=true\nCLIENT_JVMFLAGS=$TLS",
    ],
)
def test_what_java_is_certain_to_get_counts_without_a_warning(read, script):
    config, warnings = read(script)
    echo = f". ./java.env; echo {AUTH}=need $SERVER_JVMFLAGS $JVMFLAGS"
    passed = run("bash", "-c", echo, folder=Path.cwd()).stdout
    assert (config.tls_client_auth, warnings) == (passed.rpartition(f"{AUTH}=")[2][:4], [])


@pytest.mark.parametrize(
    ("script", "client_auth"),
    [
        (f'if [ "$STAGE" = test ]; then\n JVMFLAGS="$JVMFLAGS {NONE}"\nfi', "none"),
        (f"JVMFLAGS={AUTH}=need\n[ -f test ] && JVMFLAGS={NONE}", "none"),
        (f"test -f real ||\n export JVMFLAGS={NONE}", "none"),
        (f"case $STAGE in\n test) JVMFLAGS={NONE};;\nesac", "none"),
        (f"for a in $B; do\n JVMFLAGS={NONE}\ndone", "none"),
        (f"function debug {{\n JVMFLAGS={NONE}\n}}", "none"),
        (f"(\nJVMFLAGS={NONE}\n)", "none"),
        (f"[ -f real ] && return\nJVMFLAGS={NONE}", "none"),
        (f": <<END\nJVMFLAGS={NONE}\nEND", "none"),
        (f"\nJVMFLAGS={NONE} zkCli.sh", "none"),
        (f'JVMFLAGS="-Xmx1g\n ${{TEST:+{NONE}}}"', "none"),
        (f"\nJVMFLAGS={AUTH}=${{WHO:-none}}", "none"),
        (f"WHO=need; test -f a && WHO=none\nJVMFLAGS={AUTH}=$WHO", "none"),
        (f"\nJVMFLAGS={NONE}\nif a; then unset JVMFLAGS; fi", "none"),
        (f"\nTLS={NONE}\nif a; then JVMFLAGS=$TLS; fi", "none"),
        (f'TLS=(\n{NONE} )\nJVMFLAGS="${{TLS[*]}}"', "none"),
        (f"\nJAVA_TOOL_OPTIONS={NONE}", "none"),
        (f"WHO=none; test -f site && . ./site\nJVMFLAGS={AUTH}=$WHO", "none"),
        (f"\nJVMFLAGS={NONE}\nsource site", "none"),
        (f"\nJAVA_OPTS={NONE}", "none"),
        (f"# for tests\nSERVER_JVM_FLAGS={NONE}", "need"),
        (f"\nTLS={NONE}\nCLIENT_JVMFLAGS=$TLS", "need"),
        (f"\nJVMFLAGS={NONE}\nJVMFLAGS=-Xmx1g", "need"),
        (f"JVMFLAGS={AUTH}=want\nJVM_FLAGS={NONE}", "want"),
    ],
)
def test_any_other_flag_is_warned_of_with_its_line_until_the_key_settles_it(
    read, script, client_auth
):
    config, [warning] = read(script)
    assert config.tls_client_auth == client_auth
    assert "java.env, line 2" in warning
    assert "write the key ssl.clientAuth into" in warning
    config, warnings = read(script, f"{TRUST}=authority.pem\nssl.clientAuth=need")
    assert (config.tls_client_auth, warnings) == ("need", [])


def test_the_servers_trust_store_wins_over_that_of_zkcli(read):
    flag = f"-Dzookeeper.{TRUST}"
    script = f"SERVER_JVMFLAGS={flag}=authority.pem\nTLS={flag}=desk.pem\nCLIENT_JVMFLAGS=$TLS"
    config, warnings = read(script, "")
    assert (config.tls_authority.name, warnings) == ("authority.pem", [])


@pytest.mark.parametrize(
    ("flag", "lines"),
    [(NONE, ""), (NONE, f"{TRUST}=a.jks"), (f"-Dzookeeper.{TRUST}=server.pem", "")],
)
def test_a_file_that_needs_a_flag_of_an_unknown_variable_starts(read, flag, lines):
    _config, [warning] = read(f"ZK_OPTS={flag}", lines)
    assert "line 1: coord obeys" in warning


@pytest.mark.parametrize(
    "script",
    [
        'PEMS=${PEMS:-"."}',
        'PEMS="${PEMS:-"."}"',
        "PEMS=.; test -d $PEMS || unset PEMS",
        "PEMS=/etc/tls-DEV; test -d $PEMS || PEMS=.",
    ],
)
def test_a_store_is_found_in_a_folder_that_is_not_certain(read, script):
    config, [warning] = read(f'{script}\nJVMFLAGS="-Dzookeeper.{TRUST}=$PEMS/authority.pem"', "")
    assert config.tls_authority.name == "authority.pem"
    assert "line 2: coord obeys" in warning


def test_an_unknown_variable_names_no_super_user(read):
    config, [warning] = read("OLD=-Dzookeeper.X509AuthenticationProvider.superUser=CN=boss")
    assert (config.super_users, "coord ignores" in warning) == ((), True)


@pytest.mark.parametrize("key", ["ssl.crl", "sessionRequireClientSASLAuth"])
def test_a_branch_does_not_lift_a_restriction_silently(read, key):
    flag = f"-Dzookeeper.{key}"
    _config, [warning] = read(f"SERVER_JVMFLAGS={flag}=true\ntest -f a && JVMFLAGS={flag}=false")
    assert f"line 2: coord obeys {flag}," in warning


@pytest.mark.parametrize("array", ['A=("{}")', "A=(-Xmx1g)\nA+=({})", 'declare -a A=(\n"{}"\n)'])
def test_a_variable_in_an_array_is_expanded(read, array):
    flags = array.format(f"-Dzookeeper.{TRUST}=$PEMS/authority.pem")
    config, [warning] = read(f'PEMS=.\n{flags}\nJVMFLAGS="${{A[*]}}"', "")
    assert (config.tls_authority.name, "coord obeys" in warning) == ("authority.pem", True)


@pytest.mark.parametrize(
    "item", ['"$KEY$PEMS/authority.pem"', "${KEY}authority.pem", '"$KEY$FILE"']
)
def test_a_flag_that_an_array_joins_from_variables_counts(read, item):
    variables = f"KEY=-Dzookeeper.{TRUST}=\nPEMS=.\nFILE=authority.pem"
    config, [warning] = read(f'{variables}\nA=({item})\nJVMFLAGS="${{A[*]}}"', "")
    assert (config.tls_authority.name, "coord obeys" in warning) == ("authority.pem", True)


@pytest.mark.parametrize("line", ["M=$[1 << 10]", "M=$'it\\'s'", "M=$(cat <<END\nit's\nEND\n)"])
def test_the_lines_after_a_misread_one_count_with_a_warning(read, line):
    config, [warning] = read(f"{line}\nWHO=want\nJVMFLAGS={AUTH}=$WHO")
    assert (config.tls_client_auth, "coord obeys" in warning) == ("want", True)


@pytest.mark.parametrize(
    "folder", ["$(pwd)", "`pwd`", "${PEMS[0]}", "${PEMS%/*}", "$UNKNOWN", '"."']
)
def test_a_refusal_names_the_key_that_settles_a_computed_flag(read, folder):
    script = f'JVMFLAGS="-Dzookeeper.{TRUST}={folder}/authority.pem"'
    with pytest.raises(ConfigError, match=f"write the key {TRUST} into the zoo"):
        read(script, "")
    assert read(script)[1] == []


SASL = "-Dzookeeper.sessionRequireClientSASLAuth=true"
THROUGH_FUNCTIONS = [
    'add() { JVMFLAGS="$JVMFLAGS $BOTH"; }\nBOTH=FLAG\nCLIENT_JVMFLAGS=$BOTH\nadd',
    'BOTH=FLAG\nflags() { echo "$BOTH"; }\nJVMFLAGS=$(flags)\nCLIENT_JVMFLAGS=$BOTH',
]


@pytest.mark.parametrize(
    "script", [*THROUGH_FUNCTIONS, "f() { JVMFLAGS=$CLIENT_JVMFLAGS; }\nCLIENT_JVMFLAGS=FLAG\nf"]
)
def test_a_demand_for_logins_counts_though_zkcli_shares_it(read, script):
    config, _warnings = read(script.replace("FLAG\n", f"{SASL}\n"))
    assert "demands a login" in config.file.login_flags[0]


def test_a_demand_that_is_written_only_for_zkcli_is_ignored(read):
    assert read(f'CLIENT_JVMFLAGS="$CLIENT_JVMFLAGS {SASL}"\nexport CLIENT_JVMFLAGS')[1] == []


@pytest.mark.parametrize("script", THROUGH_FUNCTIONS)
def test_the_key_settles_a_shared_demand(read, script):
    lines = f"{TRUST}=authority.pem\nsessionRequireClientSASLAuth=false"
    assert read(script.replace("FLAG\n", f"{SASL}\n"), lines)[1] == []


@pytest.mark.parametrize("script", ["OLD={}", "JVMFLAGS={}\nJVMFLAGS=-Xmx1g"])
def test_a_whitelist_that_java_never_gets_allows_no_word(read, script):
    config, [warning] = read(script.format("-Dzookeeper.4lw.commands.whitelist=dump"))
    assert (config.four_letter_words, "coord ignores" in warning) == (
        ("mntr", "ruok", "srvr"),
        True,
    )


@pytest.mark.parametrize("host", ["$MY_IP", "$(hostname -i)", "`hostname`"])
def test_a_computed_admin_address_stops_no_start_and_admits_no_stranger(read, caplog, host):
    script = f'JVMFLAGS="-Dzookeeper.admin.serverAddress={host}"'
    config, _warnings = read(script, f"{TRUST}=authority.pem\nadmin.serverPort=8080")
    assert str(config.admin_address) == "127.0.0.1:8080"
    assert "listens only on 127.0.0.1" in caplog.text
