"""The guardian's rules, one by one, without processes and without a clock."""

import signal

import pytest

from coord.cli.guardian import Guardian


@pytest.fixture
def sent():
    """Which signals would be sent, and to which groups."""
    return []


@pytest.fixture
def guardian(sent):
    made = Guardian(1.0, lambda *signal: sent.append(signal))
    made.read(b"77")
    return made


def test_a_later_deadline_replaces_the_one_before_and_the_end_of_the_command_any(guardian, sent):
    guardian.read(b"100.0")
    guardian.read(b"110.0")
    assert guardian.act(99.9) == pytest.approx(9.1)
    guardian.read(b"done")
    assert guardian.is_over
    assert sent == []


def test_once_it_has_signalled_nothing_takes_it_back(guardian, sent):
    guardian.read(b"100.0")
    guardian.act(99.5)
    guardian.read(b"200.0")
    guardian.act(99.9)
    assert sent[-1] == (77, signal.SIGKILL)
    assert not guardian.was_requested


def test_a_group_that_the_holder_wants_ended_is_no_loss(guardian, sent):
    guardian.read(b"100.0")
    guardian.read(b"end 50.5")
    guardian.act(50.0)
    assert (77, signal.SIGTERM) in sent
    assert guardian.was_requested


def test_before_it_knows_a_group_it_sends_nothing(sent):
    Guardian(1.0, lambda *signal: sent.append(signal)).kill()
    assert sent == []
