"""Many failed TLS handshakes produce only a few log lines."""

from coord.server.driver.bug_containment import SAID_AGAIN_S
from coord.server.driver.net.handshake_log import FIRST_SUMMARY_S, HOSTS_NAMED, HandshakeLog


def test_failures_from_many_hosts_are_summarised_and_a_different_reason_is_still_logged(mock_clock):
    lines = []
    log = HandshakeLog(lines.append, mock_clock.current_time)
    for number in range(1000):
        log.note(f"host-{number}", "it has left")
        log.summarise()
    log.note("old", "it has expired")
    mock_clock.jump(FIRST_SUMMARY_S)
    log.summarise()
    assert lines == [
        *(f"refused a client at host-{number}: it has left" for number in range(HOSTS_NAMED)),
        "refused a client at old: it has expired",
        "refused more clients, 997 in 10 s, the last at host-999: it has left",
    ]


def test_the_interval_between_log_summaries_grows_while_handshakes_keep_failing(mock_clock):
    lines = []
    log = HandshakeLog(lines.append, mock_clock.current_time)
    for second in range(3600):
        log.note(f"host-{second}", "it has expired")
        mock_clock.jump(1)
        log.summarise()
    assert len(lines) == HOSTS_NAMED + 10


def test_a_failing_host_is_logged_again_only_after_a_long_time_without_failures(mock_clock):
    lines = []
    log = HandshakeLog(lines.append, mock_clock.current_time)
    for pause_s, count in [(0, 1), (SAID_AGAIN_S, 1), (SAID_AGAIN_S + 1, 2)]:
        mock_clock.jump(pause_s)
        log.summarise()
        log.note("old", "it has expired")
        assert len(lines) == count
