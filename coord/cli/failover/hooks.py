"""The command `coord failover run`."""

from functools import partial

import click

from coord.cli.failover.running import first_memory, run_sidecar, sidecar_options
from coord.cli.options import parsed
from coord.programs.failover.hooks import Hooks, run_hook


def _line(text: str) -> str:
    if not text.strip():
        raise ValueError("the line is empty: write a shell command")
    return text


_hook_option = partial(click.option, metavar="LINE", callback=parsed(_line))


@click.command()
@sidecar_options(is_address=False)
@_hook_option("--check", required=True, help="Succeeds if the copy is healthy, and has its role.")
@_hook_option("--promote", required=True, help="Makes the copy the primary.")
@_hook_option("--demote", required=True, help="Succeeds once the copy takes no writes.")
@_hook_option("--follow", help="Makes the copy replicate from the primary.")
@_hook_option("--position", help="Prints a whole number that rises with the copy's data.")
def run(*, hosts: str, path: str, data: str, timeout: float, **hooks: str | None) -> None:
    """Promote and demote one copy of a service, by running shell lines.

    The lines get COORD_FAILOVER_DATA, COORD_FAILOVER_ROLE, COORD_FAILOVER_TOKEN,
    COORD_FAILOVER_PRIMARY and COORD_FAILOVER_UNFENCED. With --position, nothing is promoted or
    demoted until `coord failover switch --to` has named the first primary.

    SIGINT demotes the copy. SIGTERM leaves it as it is, for a sidecar that starts in time.

    Exit status: 1 the servers refuse or allow only a lower --timeout, another sidecar has taken
    over, or SIGINT could not demote; 2 wrong usage; 69 no servers are named, and no `coord dev`
    answers; 128 + n after signal n.
    """
    lines = {hook: line for hook, line in hooks.items() if line is not None}
    has_position, has_follow = "position" in lines, "follow" in lines
    if has_position and not has_follow:
        raise click.UsageError("--position needs --follow: only a follower is promoted.")
    memory = first_memory(data, timeout, has_position=has_position, has_follow=has_follow)
    run_sidecar(hosts, path, memory, Hooks(partial(run_hook, lines), has_position))
