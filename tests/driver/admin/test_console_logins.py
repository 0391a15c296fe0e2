"""How the admin address throttles password guessing."""

import pytest
import trio
import trio.testing

from coord.core.console.answers import NotShownError
from coord.core.status.admin_pages import AdminRequest
from coord.server.driver.admin.console_logins import ConsoleLogins
from tests.console.teams import TwoTeams

pytestmark = pytest.mark.short


async def try_login(logins, login, host="[::9]"):
    """Return the HTTP status of a login, and how many ms it took."""
    began = trio.current_time()
    status = 200
    try:
        await logins.verify(AdminRequest("/console/znode", "", login.encode(), peer=f"{host}:1"))
    except NotShownError as refused:
        status = refused.status
    return status, round((trio.current_time() - began) * 1000)


@pytest.mark.parametrize(("mode", "status"), [("closed", 401), ("open", 200)])
async def test_a_wrong_password_delays_further_logins_of_the_same_user_from_the_same_host(
    autojump_clock, mode, status
):
    replica = TwoTeams(mode).replica
    logins = ConsoleLogins(replica)
    assert [await try_login(logins, "digest shop:pw") for _ in range(2)] == [(200, 0), (200, 4)]
    guesses = [await try_login(logins, f"digest shop:{number}") for number in range(3)]
    assert guesses == [(status, 0), (status, 129), (status, 254)]
    assert await try_login(logins, "digest shop:pw") == (200, 504)
    assert await try_login(logins, "digest shop:pw", "10.0.0.8") == (200, 0)
    assert replica.clients.logins.wait_ms(b"shop:x", "::9", replica.machine) == 500


@pytest.mark.parametrize("name", ["shop", "super"])
async def test_concurrent_password_guesses_get_the_same_backoff_as_sequential_guesses(
    autojump_clock, name
):
    logins = ConsoleLogins(TwoTeams().replica)
    times = []

    async def guess(number):
        times.append((await try_login(logins, f"digest {name}:{number}"))[1])

    async with trio.open_nursery() as nursery:
        for number in range(8):
            nursery.start_soon(guess, number)
    assert [each >= 1000 for each in times] == [False] * 4 + [True] * 4


@pytest.mark.parametrize("name", ["shop", "super"])
async def test_a_repeated_wrong_password_waits_itself_and_adds_to_no_delay(autojump_clock, name):
    logins = ConsoleLogins(TwoTeams().replica)
    waits = [(await try_login(logins, f"digest {name}:{each}"))[1] for each in "aaab"]
    assert waits == pytest.approx([0, 1000, 1000, 125], abs=4)


async def test_password_hashing_is_rate_limited_across_all_hosts(autojump_clock):
    logins = ConsoleLogins(TwoTeams().replica)
    async with trio.open_nursery() as nursery:
        began = trio.current_time()
        for number in range(10):
            nursery.start_soon(try_login, logins, "digest shop:guess", f"10.0.0.{number}")
    assert trio.current_time() - began == pytest.approx(0.036)


async def test_a_correct_password_waits_behind_queued_wrong_guesses(autojump_clock):
    logins = ConsoleLogins(TwoTeams().replica)
    await try_login(logins, "digest shop:pw")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(try_login, logins, "digest shop:guess")
        await trio.testing.wait_all_tasks_blocked()
        assert await try_login(logins, "digest shop:pw") == (200, 133)


async def test_basic_credentials_meant_for_a_proxy_are_neither_verified_nor_delayed(autojump_clock):
    assert await try_login(ConsoleLogins(TwoTeams().replica), "Basic shop:x") == (200, 0)
