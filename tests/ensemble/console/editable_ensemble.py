"""Real replicas whose console may change znodes."""

from urllib.parse import quote

from coord.core.state.passwords import digest_id
from tests.ensemble.operating.admin_ports import AdminEnsemble
from tests.ensemble.support.migrating_clients import DIGEST


class EditableEnsemble(AdminEnsemble):
    def settings(self, replica):
        return super().settings(replica) | {
            "console_editors": [f"digest:{digest_id(b'ann:secret')}"],
            "console_history": str(self.folder / "kept"),
            "super_digest": DIGEST,
            "audit": True,
        }

    def console(self, replica, view="", host="127.0.0.1"):
        return f"http://{host}:{self.spare_ports[replica]}/console#{quote(view)}"
