"""Real replicas with users who log in by SASL."""

from pathlib import Path

from tests.support.servers import CoordEnsemble

USERS = {"bob": "secret", "ann": "other"}


class CoordWithUsers(CoordEnsemble):
    def command(self, replica):
        command = super().command(replica)
        with Path(command[-1]).open("a") as file:
            file.write("\n[sasl_users]\n" + "".join(f'{u} = "{p}"\n' for u, p in USERS.items()))
        return command
