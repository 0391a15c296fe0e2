"""Each state and transition of `Life`, the state machine of a client's closing and its login.

No test here runs Trio.
"""

import pytest

from coord.client._session.life import Life, Login, Phase

pytestmark = pytest.mark.short

CLOSED, STOPPED, REFUSED = Exception("closed"), Exception("stopped"), Exception("refused")
STEPS = {
    "end": lambda life: life.end(),
    "drain": lambda life: life.drain(CLOSED),
    "stop": lambda life: life.stop(STOPPED),
    "refuse": lambda life: life.refuse_login(REFUSED),
    "hurry": lambda life: life.hurry(),
    "end_hurry": lambda life: life.end_hurry(),
    "accept": lambda life: life.accept_login(),
}
WAYS = {
    "OPEN": "",
    "ENDING": "end",
    "DRAINING": "end drain",
    "CLOSED": "end drain stop",
    "GAVE_UP": "stop",
    "GAVE_UP_ENDING": "stop end",
    "GAVE_UP_CLOSED": "stop end drain",
    "ACCEPTED": "",
    "REFUSED": "refuse",
    "HURRIED": "refuse hurry",
}

PHASES = """
                     end              drain            stop
    OPEN             ENDING           DRAINING         GAVE_UP
    ENDING           ENDING           DRAINING         GAVE_UP_ENDING
    DRAINING         DRAINING         DRAINING         CLOSED
    CLOSED           CLOSED           CLOSED           CLOSED
    GAVE_UP          GAVE_UP_ENDING   GAVE_UP_CLOSED   GAVE_UP
    GAVE_UP_ENDING   GAVE_UP_ENDING   GAVE_UP_CLOSED   GAVE_UP_ENDING
    GAVE_UP_CLOSED   GAVE_UP_CLOSED   GAVE_UP_CLOSED   GAVE_UP_CLOSED
"""
LOGINS = """
               refuse    hurry      end_hurry   accept
    ACCEPTED   REFUSED   ACCEPTED   ACCEPTED    ACCEPTED
    REFUSED    REFUSED   HURRIED    REFUSED     ACCEPTED
    HURRIED    HURRIED   HURRIED    REFUSED     ACCEPTED
"""
MEANINGS = """
                     is_ending  is_closed  has_stopped  has_failed  is_refused  is_hurried
    OPEN             no         no         no           no          no          no
    ENDING           yes        no         no           no          no          no
    DRAINING         yes        yes        no           no          no          no
    CLOSED           yes        yes        yes          no          no          no
    GAVE_UP          no         no         yes          yes         no          no
    GAVE_UP_ENDING   yes        no         yes          no          no          no
    GAVE_UP_CLOSED   yes        yes        yes          no          no          no
    REFUSED          no         no         no           no          yes         no
    HURRIED          no         no         no           no          yes         yes
"""


def cells(table):
    """Parse a table of text, and return (row label, column label, content) for each cell."""
    columns, *rows = map(str.split, table.strip().splitlines())
    return [(row, *cell) for row, *words in rows for cell in zip(columns, words, strict=True)]


def life_in(state, *further_steps):
    life = Life()
    for step in (*WAYS[state].split(), *further_steps):
        STEPS[step](life)
    return life


def test_these_tables_have_every_state():
    assert {row for row, _, _ in cells(PHASES)} == {each.name for each in Phase}
    assert {row for row, _, _ in cells(LOGINS)} == {each.name for each in Login}


@pytest.mark.parametrize(("before", "step", "after"), cells(PHASES))
def test_a_step_leads_to_the_next_phase(before, step, after):
    assert life_in(before).phase is Phase[before]
    assert life_in(before, step).phase is Phase[after]


@pytest.mark.parametrize(("before", "step", "after"), cells(LOGINS))
def test_a_step_leads_to_the_next_state_of_the_login(before, step, after):
    assert life_in(before).login is Login[before]
    life = life_in(before, step)
    assert life.login is Login[after]
    assert life.all_calls_error is (None if after == "ACCEPTED" else REFUSED)


@pytest.mark.parametrize(("before", "step"), [cell[:2] for cell in cells(LOGINS)])
def test_no_login_revives_a_stopped_client(before, step):
    life = life_in(before, "stop", step)
    assert (life.login, life.all_calls_error) == (Login[before], STOPPED)
    assert (life.is_refused, life.is_hurried) == (False, False)


def test_each_state_has_its_meaning():
    for state, question, answer in cells(MEANINGS):
        assert getattr(life_in(state), question) is (answer == "yes"), (state, question)


@pytest.mark.parametrize(
    ("phase", "of_new_calls", "of_all_calls"),
    [
        ("OPEN", None, None),
        ("ENDING", None, None),
        ("DRAINING", CLOSED, None),
        ("CLOSED", CLOSED, STOPPED),
        ("GAVE_UP", None, STOPPED),
        ("GAVE_UP_ENDING", None, STOPPED),
        ("GAVE_UP_CLOSED", CLOSED, STOPPED),
    ],
)
def test_new_calls_fail_before_waiting_ones(phase, of_new_calls, of_all_calls):
    life = life_in(phase)
    assert (life.new_calls_error, life.all_calls_error) == (of_new_calls, of_all_calls)


def test_a_close_does_not_hide_that_a_client_has_given_up():
    given_up = [state for state in WAYS if life_in(state).has_given_up]
    assert given_up == ["GAVE_UP", "GAVE_UP_ENDING", "GAVE_UP_CLOSED"]


def test_the_error_of_the_first_stop_stays():
    life = life_in("GAVE_UP")
    life.stop(CLOSED)
    assert life.all_calls_error is STOPPED


def test_an_abort_is_a_failure_although_it_ends_as_a_close_does():
    life = Life()
    life.blame("a bug")
    life.drain(CLOSED)
    life.stop(CLOSED)
    assert (life.phase, life.has_failed, life.why_aborted) == (Phase.CLOSED, True, "a bug")


def test_the_first_connection_changes_no_phase():
    life = Life()
    assert not life.has_begun
    life.begin()
    assert (life.has_begun, life.phase) == (True, Phase.OPEN)
