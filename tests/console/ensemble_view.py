"""Helpers that return the console's ensemble view, for replicas in memory."""

from coord.core.console.ensemble import OtherReplicas
from coord.core.status.status import ServerFacts, Status
from tests.console.visitors import Visitor, console
from tests.status.rows import report, row_of


def row(ensemble, number, *warnings):
    return row_of(Status(ensemble[number].replica, ServerFacts(warnings=warnings)))


def shown_at(ensemble, own, rows, committed=0):
    members = {each.id: each for each in ensemble.node(own).configuration.members}
    rows = {n: report(each).at(members[n].client_address) for n, each in rows.items()}
    return Visitor(console(ensemble, own, OtherReplicas(rows, committed))).told("ensemble")
