"""Builds replicas' status reports as dicts of strings, which a test can edit before parsing."""

from coord.core.status.four_letter_words import answer
from coord.core.status.report import Report, report_in

PORT_CLOSED = "Connection refused"
"""The value of "fault" in a status report that means that the replica's port is closed."""


def row_of(status):
    return dict(report_in(answer("tell", status).decode()).raw)


def report(row):
    """Parse a dict into a `Report`. None, for a server that was not reached, stays None."""
    return None if row is None else Report(row, is_port_closed=row.get("fault") == PORT_CLOSED)


def reports(rows):
    return [*map(report, rows)]


def replica(number, state="follower", counting="1 2 3", **more):
    return {
        "address": f"c{number}:2181",
        "server_state": state,
        "coord_replica": str(number),
        "coord_serving": str(int(state != "looking")),
        "coord_quorums": "majority",
        "coord_voters": "1 2 3",
        "coord_counting": counting,
        "coord_client_2": "c2:2181",
        **{f"coord_{key}": value for key, value in more.items()},
    }
