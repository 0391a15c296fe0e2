"""Puts together what answers at the admin address: the console, and the pages for monitoring."""

import socket
from collections.abc import Callable

from coord.config import Config
from coord.console.editing import EditingRules
from coord.console.pages import ROOT, Console
from coord.status.admin_pages import AdminRequest, Page
from coord.tasks.admin import in_turns
from coord.tasks.console_edits import ConsoleEdits
from coord.tasks.console_session import Admit
from coord.tasks.neighbours import Neighbours


def editing_rules(config: Config) -> EditingRules:
    """Return who may edit, and under which host names: those of the file, and this host's."""
    own = (config.admin_address, config.own.peer, config.own.client)
    hosts = (socket.gethostname(), *(each.host for each in own if each))
    return EditingRules(
        config.console_editors,
        frozenset(host.lower() for host in hosts),
        frozenset(host.lower() for host in config.console_hosts),
        has_history=config.console_history is not None,
    )


class AdminSite:
    """Routes the requests to one replica's admin address."""

    def __init__(
        self,
        config: Config,
        console: Console,
        neighbours: Neighbours,
        admit: Admit,
        other_page: Callable[[AdminRequest], Page],
    ) -> None:
        self._console, self._other_page = console, other_page
        self._edits = ConsoleEdits(console, admit, config.console_history)
        self._preparations = {
            f"{ROOT}/ensemble": neighbours.ask_for_rows,
            f"{ROOT}/locks": neighbours.ask_for_clients,
            f"{ROOT}/sessions": neighbours.ask_for_clients,
        }

    async def answer(self, request: AdminRequest) -> Page:
        """Return the page for a request."""
        if request.body is not None:
            return await self._edits.post(request)
        if prepare := self._preparations.get(request.path):
            await prepare()
        found = self._console.page(request) or self._other_page(request)
        return found if isinstance(found, Page) else await in_turns(found)
