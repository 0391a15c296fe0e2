"""A replica's status as keys and texts, which a test can change before they are parsed."""

from coord.status.four_letter_words import answer
from coord.status.report import Report, report_in


def row_of(status):
    return dict(report_in(answer("tell", status).decode()).raw)


def report(row):
    """None stands for a server that was not reached."""
    return None if row is None else Report(row)


def reports(rows):
    return [*map(Report, rows)]
