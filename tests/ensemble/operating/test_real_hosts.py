"""Runs the manual's installation and routine procedures on hosts with real systemd and cron."""

import json
import re
from shlex import quote

import pytest

from coord import __version__
from tests.ensemble.operating.hosts import DESK
from tests.ensemble.operating.manual_commands import add_replica_folder, block, inline, line
from tests.ensemble.operating.real_hosts import real_hosts
from tests.ensemble.upgrade import has
from tests.support.pages import example, page

REPLICAS = (1, 2, 3)
RELEASE_0_15 = "a5e17d07"
AT_DESK = line("install", "first-user", "super.env")
HEALTHY = line("install", "first-user", "until coord status")
GET = "COORD_ENV_FILE=shop.env coord get /shop/hello"
STATE = """find /etc -name '*coord*' -type f -printf '%p %i %m %T@\\n' | sort
    systemctl show --property=Id,InvocationID 'coord*.service' | sort"""
SERVER = """#!/opt/coord/bin/python3
import signal, time
signal.signal(signal.SIGTERM, lambda *_: print("got SIGTERM", flush=True))
print("leading", flush=True)
signal.pause()
time.sleep(1)
"""
WITHOUT_ANSWER = re.compile("peer_linked|peer_lossy|backup_uncopied|log_disk_free")
"""These queries of the dashboard need a fault, or a log with a volume of its own."""


@pytest.fixture(scope="module")
def prepared():
    with real_hosts() as hosts:
        yield hosts


@pytest.fixture
def hosts(prepared):
    yield prepared
    prepared.discard()


def until(command):
    return f"until {command}; do sleep 0.5; done"


def write(path, text, mode=644):
    return f"printf %s {quote(text)} | install -D -m {mode} /dev/stdin {path}"


def start_replicas(*hosts):
    listed = " ".join(f"10.0.0.{each}" for each in hosts)
    return block("install", "start-replicas").replace("10.0.0.1 10.0.0.2 10.0.0.3", listed)


def boot_new(hosts, *numbers):
    for host in numbers:
        hosts.boot(host)
        hosts.run(host, block("hosts", "install-wheels"))


def first_hour(hosts):
    boot_new(hosts, DESK, *REPLICAS)
    steps = ("init", "start-replicas", "first-user", "team-shell")
    hosts.run(DESK, *(block("install", name) for name in steps))
    assert "valid_ms" in hosts.run(DESK, block("install", "http-lock"))
    hosts.run(3, until(block("install", "check-backup").strip()), "systemctl start coord-rehearsal")


def install_again(hosts):
    before = [hosts.run(host, STATE) for host in REPLICAS]
    assert hosts.run(DESK, start_replicas(*REPLICAS)).count("Nothing was changed") == 3
    assert [hosts.run(host, STATE) for host in REPLICAS] == before


def ask_prometheus(hosts, query):
    said = hosts.run(
        DESK, f"curl -s localhost:9090/api/v1/query --data-urlencode query={quote(query)}"
    )
    answer = json.loads(said)
    assert answer["status"] == "success", (query, answer)
    return answer["data"]["result"]


def await_answer(hosts, query):
    asked = f"curl -s localhost:9090/api/v1/query --data-urlencode query={quote(query)}"
    hosts.run(DESK, until(f"{asked} | grep -q value"))


def start_prometheus(hosts, home):
    hosts.run(
        DESK,
        f"cd {home}/coord-ensemble",
        block("install", "prometheus-files"),
        "cp /etc/prometheus/coord.yaml /etc/prometheus/prometheus.yml",
        "systemctl restart prometheus",
    )
    await_answer(hosts, "sum(up) == 6")


def watch_with_prometheus(hosts):
    start_prometheus(hosts, "/root")
    await_answer(hosts, 'coord_backup_until_seconds{backup="followed"} > 0')
    assert "CoordBackupNotCopied" in hosts.run(DESK, "curl -sf localhost:9090/api/v1/rules")
    assert ask_prometheus(hosts, 'ALERTS{alertstate="firing"}') == []


def ask_each_query_of_the_dashboard(hosts):
    board = json.loads(hosts.run(DESK, "cat coord-ensemble/for-prometheus/board.json"))
    values = {"${__range_s}": "3600", "$__rate_interval": "5m"}

    def filled(query):
        for name, value in values.items():
            query = query.replace(name, value)
        return query

    for variable in board["templating"]["list"][1:]:
        [query] = re.findall(r"query_result\((.*)\)", filled(variable["query"]))
        [series] = ask_prometheus(hosts, query)
        values["$" + variable["name"]] = series["metric"]["job"]
    assert (values["$job"], values["$gateways"]) == ("coord", "coord-http")
    hosts.run(DESK, "curl --cacert coord-ensemble/http-authority.pem https://10.0.0.1:4181/v1/no")
    for query in (filled(it["expr"]) for panel in board["panels"] for it in panel["targets"]):
        if WITHOUT_ANSWER.search(query):
            assert ask_prometheus(hosts, query) == []
        else:
            await_answer(hosts, query)


def reboot(hosts):
    hosts.reboot(3)
    hosts.run(DESK, AT_DESK, HEALTHY)
    for unit in ("coord", "coord-http", "coord-backup", "coord-rehearsal.timer"):
        hosts.run(3, until(f"systemctl is-active {unit}"))
    assert "coord" not in hosts.run(3, "systemctl --failed")


def give_the_team_its_file(hosts, host):
    hosts.run(DESK, f"scp shop.env shop-authority.pem root@10.0.0.{host}:")
    hosts.run(host, "useradd --system shop", block("install", "team-files"))


def run_cron_jobs(hosts):
    give_the_team_its_file(hosts, 3)
    job = "* * * * * shop /usr/local/bin/coord lock /shop/cron -- echo the job ran"
    nightly = block("keeping-backups", "crontab").replace("0 3 * * *", "* * * * *")
    hosts.run(
        3,
        write("/etc/cron.d/shop", f"COORD_ENV_FILE=/etc/shop.env\n{job}\n"),
        write("/etc/cron.d/coord-backup", nightly),
        until("grep -qx 'the job ran' /var/mail/all && coord backup check /backups/coord-*"),
        "rm /etc/cron.d/shop /etc/cron.d/coord-backup",
        until("[ $(wc -l < /sys/fs/cgroup/system.slice/cron.service/cgroup.procs) = 1 ]"),
    )
    mail = hosts.run(3, "cat /var/mail/all")
    assert "X-Cron-Env: <COORD_ENV_FILE=/etc/shop.env>" in mail
    assert "coord backup" not in mail
    passwords = re.findall(r"digest:\w+:(\w+)", hosts.run(DESK, "cat shop.env */super.env"))
    assert [each in mail for each in passwords] == [False, False]


def stop_a_leader_and_its_standby(hosts):
    give_the_team_its_file(hosts, 1)
    unit = write("/etc/systemd/system/web.service", example(page("guide/elections"), "elect-unit"))
    journal = "journalctl --output=cat --unit=web"
    hosts.run(1, write("/opt/shop/server", SERVER, 755), unit, "systemctl start web")
    hosts.run(1, until(f"{journal} | grep -qx leading"))
    hosts.run(3, write("/opt/shop/server", SERVER, 755), unit, "systemctl start web")
    hosts.run(DESK, AT_DESK, until("coord locks /shop/web | grep -q host3"))
    for host in (3, 1):
        result = hosts.run(host, "systemctl stop web", "systemctl show --property=Result web")
        assert result == "Result=success\n"
    assert hosts.run(1, journal).count("got SIGTERM") == 1


def publish_a_typo_to_nginx(hosts):
    def publish(text):
        site = write("conf/site.conf", f"server {{ listen 8000; {text} }}")
        return site, "COORD_ENV_FILE=shop.env coord config apply conf /shop/nginx --yes"

    hosts.run(DESK, *publish("return 200 first;"))
    guide = page("guide/publishing")
    unit = write("/etc/systemd/system/nginx-files.service", example(guide, "nginx-unit"))
    hosts.run(1, example(guide, "nginx-check"), unit, "systemctl enable --now nginx-files")
    hosts.run(DESK, until("curl -s 10.0.0.1:8000 | grep -q first"), *publish("retrun 200 typo;"))
    hosts.run(1, until("journalctl --unit=nginx-files | grep -q retrun"), "nginx -t")
    hosts.run(DESK, *publish("return 200 next;"), until("curl -s 10.0.0.1:8000 | grep -q next"))


def copy_the_backups_elsewhere(hosts):
    store = "systemd-run rclone serve webdav --addr 10.0.0.9:8080 /srv"
    hosts.run(DESK, store, until("curl -s 10.0.0.9:8080"))
    remote = "rclone config create store webdav url=http://10.0.0.9:8080"
    hosts.run(3, remote, block("backups", "rclone"))
    hosts.run(DESK, until("coord backup check --rehearse /srv/coord"))
    assert "hook" not in hosts.run(3, "journalctl --output=cat --unit=coord-backup")


def renew_certificates(hosts):
    serial = "openssl s_client -connect 10.0.0.1:{} < /dev/null 2>&1 | openssl x509 -noout -serial"
    hosts.run(DESK, line("changing", "certificates", "renews all"))
    for host in REPLICAS:
        hosts.run(DESK, f"scp -r coord-ensemble/10.0.0.{host} root@10.0.0.{host}:")
        hosts.run(host, f"cd 10.0.0.{host}", block("changing", "install-certificates"))
    for port, file in ((2181, "coord.pem"), (4181, "coord-http.pem")):
        new = hosts.run(DESK, f"openssl x509 -noout -serial -in coord-ensemble/10.0.0.1/{file}")
        hosts.run(DESK, until(f"{serial.format(port)} | grep -q {new.strip()}"))
    hosts.run(DESK, AT_DESK, HEALTHY)


def replace_a_dead_host(hosts):
    hosts.unplug(2)
    boot_new(hosts, 4)
    hosts.run(DESK, line("changing", "certificates", "for a new member"))
    add_replica_folder(hosts.root(DESK) / "root/coord-ensemble", 4, members=(1, 3, 4))
    hosts.run(DESK, start_replicas(4), until("curl -s 10.0.0.4:7000/health"))
    said = hosts.run(DESK, AT_DESK, "coord member replace 2 4 10.0.0.4:2888 10.0.0.4:2181")
    assert "every replica's file" in said
    update = r"sed -i 's/10\.0\.0\.2:/10.0.0.4:/g; s/^id = 2$/id = 4/'"
    hosts.run(DESK, f"{update} shop.env coord-ensemble/super.env", AT_DESK, HEALTHY)
    hosts.run(1, f"{update} /etc/coord.toml")
    hosts.run(3, f"{update} /etc/coord.toml /etc/coord-backup", "systemctl restart coord-backup")


def restore_on_the_added_host(hosts):
    hosts.run(DESK, AT_DESK, "coord backup FILE", "coord put /shop/hello mistake")
    hosts.run(DESK, "scp FILE root@10.0.0.4:")
    for host in (1, 3, 4):
        hosts.run(host, block("failures", "empty-folder"))
    hosts.run(4, inline("backups", "coord backup check FILE"))
    assert "`join`" not in hosts.run(4, block("backups", "restore"))
    for host in (1, 3):
        hosts.run(host, block("backups", "start-others"))
    members = hosts.run(DESK, AT_DESK, block("backups", "await-voters"), "coord member list --json")
    assert members.count('"voter"') == 3
    assert hosts.run(DESK, GET).strip() == "world"


def found_an_open_ensemble_of_0_15_with_sudo(hosts):
    hosts.add_release(RELEASE_0_15)
    old_wheels = f"cd {RELEASE_0_15}; export PIP_FIND_LINKS=wheels PATH=/usr/bin:$PATH"
    for host in (DESK, *REPLICAS):
        hosts.boot(host)
        hosts.run(host, "rm .ssh/authorized_keys")
        said = hosts.run_with_sudo(host, old_wheels, block("hosts", "install-wheels"), "umask")
        assert said.endswith("0027\n")
    init = block("install", "init")  # that release's default is open
    steps = ("start-replicas-with-sudo", "first-user", "team-shell")
    hosts.run_as_admin(DESK, init, *(block("install", name) for name in steps))
    start_prometheus(hosts, "/home/admin")
    await_answer(hosts, 'count(coord_info{version=~".*0[.]15[.]0.*"}) == 3')


def upgrade_with_sudo(hosts):
    new_python = block("upgrading", "new-python")  # the old release runs on Debian's
    by_mistake = ("PATH=/usr/bin:$PATH", f"{{ {new_python} }} || /opt/coord/bin/coord --version")
    assert "coord 0.15" in hosts.run_with_sudo(DESK, *by_mistake)
    hosts.run_with_sudo(DESK, new_python, block("hosts", "install-wheels"))
    restart = line("upgrading", "upgrade", "systemctl restart")
    for host in REPLICAS:
        hosts.run_with_sudo(host, new_python, block("hosts", "install-wheels"), restart)
    hosts.run_with_sudo(3, "systemctl restart coord-backup")
    for host in REPLICAS:
        health = until(f"curl -sf 10.0.0.{host}:4181/v1/health")
        hosts.run_with_sudo(host, "systemctl restart coord-http", health)
    assert hosts.run_as_admin(DESK, GET).strip() == "world"
    await_answer(hosts, f'count(coord_info{{version=~".*{__version__}.*"}}) == 3')
    await_answer(hosts, f'count(coord_http_info{{version="{__version__}"}}) == 3')


def start_over_with_a_secure_ensemble(hosts):
    hook = "mkdir -p ~/.config/rclone; touch ~/.config/rclone/rclone.conf"
    hosts.run_with_sudo(3, hook, block("backups", "rclone"))
    start = block("install", "start-replicas-with-sudo")
    init = block("install", "init")
    refused = hosts.run_as_admin(DESK, "cd $(mktemp -d)", init, f"{{ {start} }} || true")
    assert refused.count("Starting over or uninstalling") == 3
    # An operator may just have removed the files that install.sh complained about.
    hosts.run_with_sudo(2, "rm /etc/coord.toml /etc/systemd/system/coord.service")
    for host in REPLICAS:
        hosts.run_with_sudo(host, block("hosts", "start-over"))
        assert hosts.run(host, "ps --no-headers --user coord,coord-http || true") == ""
        assert hosts.run(host, "find /etc -name 'coord*' -type f ! -path '*/.coord-old-*'") == ""
    hosts.run_as_admin(DESK, block("hosts", "start-over-at-desk"), init, start)
    assert "access: closed" in hosts.run_as_admin(DESK, block("install", "first-user"))
    hosts.run_as_admin(DESK, f"if {GET}; then exit 1; fi", block("install", "team-shell"))


def refuse_a_client_without_a_login(hosts):
    no_login = "COORD_HOSTS=10.0.0.1:2181 COORD_TLS_CA=shop-authority.pem"
    for command in ("coord get /shop/hello", "coord put /hello world"):
        said = hosts.run_as_admin(DESK, f"if {no_login} {command}; then exit 1; fi")
        assert "NoAuth" in said


def store_the_new_ensembles_backup_and_keep_the_old_data(hosts):
    hosts.run_as_admin(
        DESK, "COORD_ENV_FILE=shop.env coord put /shop/new stored-after-starting-over"
    )
    hosts.run_with_sudo(3, until("grep -qs stored-after-starting-over /var/lib/coord-backup/*.log"))
    assert "has every moment" in hosts.run_with_sudo(3, block("install", "check-backup"))
    hosts.run(
        3,
        "systemctl start coord-rehearsal",
        "coord backup check /var/lib/coord-backup/.coord-old-*",
    )
    unreadable = "cd /; runuser -u coord -- find /var/lib/coord-backup ! -readable"
    assert hosts.run(3, unreadable) == "", "a hook that copies the folder would fail"
    hosts.run(1, "coord backup FILE --data /var/lib/coord/.coord-old-*")


@pytest.mark.release
@pytest.mark.timeout(3600)
def test_three_empty_hosts_become_an_ensemble_that_comes_through_its_chores(hosts):
    first_hour(hosts)
    install_again(hosts)
    watch_with_prometheus(hosts)
    ask_each_query_of_the_dashboard(hosts)
    reboot(hosts)
    run_cron_jobs(hosts)
    stop_a_leader_and_its_standby(hosts)
    publish_a_typo_to_nginx(hosts)
    copy_the_backups_elsewhere(hosts)
    renew_certificates(hosts)
    replace_a_dead_host(hosts)
    restore_on_the_added_host(hosts)


@pytest.mark.release
@pytest.mark.timeout(3600)
@pytest.mark.skipif(not has(RELEASE_0_15), reason="this clone has no history")
def test_a_user_with_sudo_upgrades_an_open_ensemble_and_starts_over_with_a_secure_one(hosts):
    found_an_open_ensemble_of_0_15_with_sudo(hosts)
    upgrade_with_sudo(hosts)
    start_over_with_a_secure_ensemble(hosts)
    refuse_a_client_without_a_login(hosts)
    store_the_new_ensembles_backup_and_keep_the_old_data(hosts)
