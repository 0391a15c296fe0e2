"""The manual's script that copies znode by znode, from coord and from ZooKeeper."""

import runpy

import pytest
from kazoo.security import make_digest_acl_credential

from coord.client import blocking
from tests.support.frames import ALL, entry, vector
from tests.support.pages import example, page

ANN = make_digest_acl_credential("ann", "se+cret")
READ = 1


def test_the_script_stops_at_a_masked_acl_and_goes_on_after_a_login(
    ensemble, other, base, tmp_path, monkeypatch
):
    other.create(f"{base}/old")
    other.create(f"{base}/new")
    other.create(f"{base}/old/first")
    hers = vector([entry(ALL, "digest", ANN), entry(READ, "world", "anyone")])
    other.create(f"{base}/old/hers", acl=hers)
    script = tmp_path / "bring.py"
    script.write_text(example(page("moving/from-zookeeper"), "copy-znodes"))
    hosts = ensemble.hosts_of([ensemble.leader()]) + base
    login = "?auth=digest:ann:se%2Bcret"
    monkeypatch.setenv("COORD_HOSTS", f"{hosts}/new")
    with blocking.connect(f"{hosts}/new{login}") as ann:
        monkeypatch.setenv("OLD_HOSTS", f"{hosts}/old")
        with pytest.raises(SystemExit, match="the ACL of /hers is masked: log in"):
            runpy.run_path(str(script))
        assert not ann.exists("/hers")
        monkeypatch.setenv("OLD_HOSTS", f"{hosts}/old{login}")
        runpy.run_path(str(script))
        assert [each.id.id for each in ann.get_acls("/hers")[0]] == [ANN, "anyone"]


def test_the_script_copies_nothing_if_it_cannot_read_a_znode(
    ensemble, other, base, tmp_path, monkeypatch
):
    other.create(f"{base}/old")
    other.create(f"{base}/new")
    other.create(f"{base}/old/first")
    other.create(f"{base}/old/hers", acl=vector([entry(ALL, "digest", ANN)]))
    script = tmp_path / "bring.py"
    script.write_text(example(page("moving/from-zookeeper"), "copy-znodes"))
    hosts = ensemble.hosts_of([ensemble.leader()]) + base
    monkeypatch.setenv("COORD_HOSTS", f"{hosts}/new")
    monkeypatch.setenv("OLD_HOSTS", f"{hosts}/old")
    with pytest.raises(SystemExit, match="has unreadable znodes: log in"):
        runpy.run_path(str(script))
    with blocking.connect(f"{hosts}/new") as new:
        assert new.get_children("/") == []
