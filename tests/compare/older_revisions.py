"""Hides what was renamed in `tests/` after release 0.15, as this tool also runs in old trees."""

try:
    from tests.client.support.fake import Fake
    from tests.simulation.replica_switching import make_clients_switch
except ModuleNotFoundError:
    from tests.client.fake import Fake
    from tests.simulation.restless import make_clients_restless as make_clients_switch

__all__ = ["Fake", "make_clients_switch"]
