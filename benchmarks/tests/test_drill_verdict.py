"""The drill's checks accept the record of a correct row, and name each kind of violation."""

import pytest

from benchmarks.drill.notes import Event, Note
from benchmarks.drill.plan import PERMIT_COUNT, PERMITS, REPLICAS
from benchmarks.drill.signals import DOWN, Alert, Signals, Truth
from benchmarks.drill.verdict import Expected, Record, Run, Znode, failures

BEGAN, HEALED, ENDED = 10, 50, 55
REPEATED = (Event.LOCK, Event.WRITE, Event.PUBLICATION, Event.CONFIG, Event.WATCH, Event.BACKUP)
ZNODE = Znode(checksum=1, version=ENDED, mzxid=1, acl=())
TREE = {"/written": ZNODE}
STATUS = Run("status", began=30, ended=31, status=1, output="", running={1, 2})
WRITES_GO_ON = Expected({1})
WRITES_STOP = Expected({1}, stops_writes=True)
SOUND = Record(
    began=BEGAN,
    healed=HEALED,
    recovered=HEALED + 2,
    ended=ENDED,
    activities={("ann", event) for event in (*REPEATED, Event.TERM)},
    notes=[
        *(Note("ann", each, at, at + 0.1, "/written") for at in range(ENDED) for each in REPEATED),
        *(Note("ann", Event.TERM, 1, at, "/leader") for at in range(1, ENDED)),
    ],
    exited=[],
    runs=[STATUS],
    diagnosis=STATUS,
    signals=[Signals(Truth(), [], "")],
    has_sick_leader=False,
    trees=dict.fromkeys(REPLICAS, TREE),
    restored=TREE,
)


def failed_checks(record, expected=WRITES_GO_ON, patience=1):
    return [line.partition(":")[0] for line in failures(record, expected, patience)]


def with_notes(*notes):
    return SOUND._replace(notes=[*SOUND.notes, *notes])


def with_run(**changes):
    return SOUND._replace(runs=[STATUS._replace(**changes)])


def without(event, first, last):
    kept = [note for note in SOUND.notes if not (note.event is event and first <= note.at < last)]
    return SOUND._replace(notes=kept)


def test_a_sound_record_passes():
    assert failures(SOUND, WRITES_GO_ON) == []


@pytest.mark.parametrize("expected", [WRITES_GO_ON, WRITES_STOP])
def test_a_second_holder_fails_but_a_successor_does_not(expected):
    rival = Note("bob", Event.SHORT_HOLD, 20, 21, "/leader")
    assert failures(with_notes(rival), expected) == [
        "two holders: ann and bob held /leader at once"
    ]
    assert failures(with_notes(rival._replace(since=ENDED - 1, at=ENDED)), expected) == []


def test_a_semaphore_may_have_as_many_holders_as_permits():
    holds = [Note(str(each), Event.PERMIT, each, 30, PERMITS) for each in range(PERMIT_COUNT + 1)]
    assert failed_checks(with_notes(*holds[1:])) == []
    assert failed_checks(with_notes(*holds)) == ["two holders"]


def test_an_acknowledged_write_must_be_at_every_replica():
    assert failed_checks(with_notes(Note("ann", Event.WRITE, 20, 21, "/gone"))) == ["lost write"]
    record = SOUND._replace(trees={**SOUND.trees, 2: {}})
    assert "lost write: replica 2 lacks /written" in failures(record, WRITES_GO_ON)


@pytest.mark.parametrize(
    ("event", "check", "is_excused"),
    [
        (Event.LOST_HOLD, "lost hold", False),
        (Event.LOST_RESERVATION, "lost hold", True),
        (Event.ERROR, "failed call", False),
        (Event.TIMEOUT, "failed call", True),
    ],
)
def test_stopped_writes_excuse_only_reservations_and_timeouts(event, check, is_excused):
    record = with_notes(Note("ann", event, 20, 20, "the reason"))
    assert failures(record, WRITES_GO_ON) == [f"{check}: ann: the reason"]
    assert failed_checks(record, WRITES_STOP) == ([] if is_excused else [check])


@pytest.mark.parametrize(
    ("kind", "record"),
    [
        ("write", with_notes(Note("ann", Event.WRITE, 20, 29.5, "/written"))),
        ("lock", without(Event.LOCK, 20, 30)),
        ("config", without(Event.CONFIG, 20, 31)),
        ("watch", without(Event.WATCH, 20, 36)),
        ("backup", without(Event.BACKUP, 20, 41)),
        ("command", with_run(ended=STATUS.began + 31)),
        ("recovery", SOUND._replace(recovered=HEALED + 61)),
    ],
)
def test_a_wait_just_over_its_limit_fails(kind, record):
    assert failed_checks(record) == [f"long wait ({kind})"]
    assert failed_checks(record, patience=1.2) == []
    assert (failed_checks(record, WRITES_STOP) == []) == (kind not in ("command", "recovery"))


@pytest.mark.parametrize(
    "record",
    [
        without(Event.TERM, HEALED, ENDED),
        without(Event.WRITE, HEALED, ENDED),
        without(Event.BACKUP, HEALED, ENDED),
        with_run(began=HEALED + 1, ended=HEALED + 2),
        SOUND._replace(exited=["gateway"]),
        SOUND._replace(trees={1: TREE, 2: TREE}),
    ],
    ids=["hold", "write", "backup", "status", "program", "replica"],
)
def test_every_part_must_recover(record):
    assert failed_checks(record) == failed_checks(record, WRITES_STOP) == ["no recovery"]


@pytest.mark.parametrize(
    "restored", [{}, {"/written": ZNODE._replace(mzxid=2)}, {**TREE, "/more": ZNODE}]
)
def test_the_restored_tree_must_be_the_same(restored):
    assert failed_checks(SOUND._replace(restored=restored)) == ["differing restore"]


def test_a_command_may_lack_a_session_only_while_writes_stop():
    assert failed_checks(with_run(name="backup", status=69)) == ["failed command"]
    assert failed_checks(with_run(name="backup", status=69), WRITES_STOP) == []
    assert failed_checks(with_run(name="backup", status=1), WRITES_STOP) == ["failed command"]


def test_a_later_write_to_the_same_znode_hides_no_lost_one():
    record = with_notes(*[Note("ann", Event.WRITE, 20, 21, "/written")] * 2)
    assert failed_checks(record) == ["lost write"]


def test_stopped_writes_excuse_nothing_long_after_the_healing():
    lost = Note("ann", Event.LOST_RESERVATION, HEALED + 10, HEALED + 10)
    late = Note("ann", Event.WRITE, 20, HEALED + 10, "/written")
    assert failed_checks(with_notes(lost, late), WRITES_STOP) == ["lost hold", "long wait (write)"]


def test_a_single_try_must_not_wait_for_the_healing():
    record = with_notes(Note("ann", Event.TRY, HEALED, HEALED + 1))
    record = record._replace(activities={("ann", Event.TRY)})
    assert failed_checks(record) == ["long wait (lock)"]


def test_a_status_that_crashes_fails_despite_its_exit_status():
    assert failed_checks(with_run(output="Traceback (most recent call last)")) == ["failed command"]


def test_the_exit_status_must_fit_the_fault():
    assert failures(SOUND, Expected({4})) == [
        "wrong status: `coord status` exited with 1 instead of 4"
    ]


@pytest.mark.parametrize(
    ("output", "is_safe"),
    [
        ("writes stop: start 2 of replicas 1, 2 and 3", False),
        ("writes stop: start replica 3 or 1", False),
        ("not running: replica 2. Start it again", False),
        ("no replica answers: start the replicas, or check the addresses", False),
        ("writes stop: start replica 3, or bring back the disk of replica 1", True),
        ("not running: replica 3. Start it again", True),
        ("not answering: replica 1. Start the process if it is stopped", True),
        ("do not restart replica 1", True),
    ],
)
def test_nobody_is_told_to_start_a_replica_that_runs(output, is_safe):
    assert failed_checks(with_run(output=output)) == ([] if is_safe else ["unsafe advice"])


def test_a_signal_may_come_late_but_may_never_mislead():
    silent = Signals(Truth({(1, DOWN)}), [], "")
    false = Signals(Truth(), [Alert(DOWN.alert, {1})], "")
    assert failed_checks(SOUND._replace(signals=[silent, *SOUND.signals])) == []
    assert failed_checks(SOUND._replace(signals=[silent])) == ["missing signal"]
    assert failed_checks(SOUND._replace(signals=[false, *SOUND.signals])) == ["misleading signal"]


def test_a_limping_leader_must_give_way():
    assert failed_checks(SOUND._replace(has_sick_leader=True)) == ["no hand-over"]
