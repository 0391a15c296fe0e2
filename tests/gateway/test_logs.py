"""The gateway's log: the secrets that it leaves out, and the rate of lines on failed logins."""

import pytest

from coord.programs.gateway.logs import LINES_IN_A_PERIOD, PERIOD_S, FailedLogins, log_bug


@pytest.mark.parametrize(
    ("target", "path"),
    [
        ("locks/a?holder=hidden&ttl=1s", "/v1/locks/a"),
        ("locks/a?hidden", "/v1/locks/a"),
        ("locks/a%3Fholder=hidden", "/v1/locks/a?..."),
        ("locks/a%253Fholder%253Dhidden", "/v1/locks/a%..."),
        ("locks/a&ttl=1s%0A&holder=hidden", "/v1/locks/a&..."),
        ("locks/a/holder=hidden", "/v1/locks/a/holder=..."),
        ("/ann:hidden@host/v1/health", "-"),
    ],
)
def test_the_access_log_omits_secrets_even_if_they_end_up_in_the_url_path(
    http, caplog, target, path
):
    http(f"PUT {target}", b"hidden", login="ann:hidden")
    assert [each.access["path"] for each in caplog.records if hasattr(each, "access")] == [path]
    assert "hidden" not in caplog.text


def test_a_malformed_authorization_header_is_logged_without_its_value(http, caplog):
    assert http("GET data/", authorization="Bearer hidden").status == 401
    assert "refused the login of the caller at 127.0.0.1" in caplog.text
    assert "hidden" not in caplog.text


def test_repeated_login_failures_from_one_address_are_logged_once_per_period(caplog):
    seconds = range(3 * PERIOD_S)
    failures = FailedLogins("wrong", iter(seconds).__next__)
    for _ in seconds:
        failures.note("192.0.2.1")
    assert len(caplog.messages) == 3


def test_login_failures_from_many_addresses_log_a_bounded_number_of_lines(caplog):
    failures = FailedLogins("wrong", lambda: 0)
    for number in range(250):
        failures.note(f"192.0.2.{number}")
    assert len(caplog.messages) == LINES_IN_A_PERIOD
    assert "Further addresses are not logged" in caplog.messages[-1]


def test_an_internal_error_is_logged_with_type_and_traceback_but_without_its_message(caplog):
    holder = "hidden"
    with pytest.raises(ValueError, match=holder) as caught:
        int(holder)
    log_bug("a request", caught.value)
    assert "ValueError" in caplog.text
    assert "int(holder)" in caplog.text
    assert holder not in caplog.text
