"""The options of `coord shell`."""

from pathlib import Path

import click

from coord.cli.servers import hosts_option
from coord.lazy import lasting_imports


@click.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@hosts_option
@click.option("--json", "as_json", is_flag=True, help="Write one JSON value for each result.")
@click.option(
    "--history",
    type=click.Path(path_type=Path),
    show_default="coord/shell_history in XDG_STATE_HOME",
    help="Where the prompt keeps its lines.",
)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
def shell(
    hosts: str,
    as_json: bool,  # noqa: FBT001 - click's way
    history: Path | None,
    command: tuple[str, ...],
) -> None:
    """Run one zkCli.sh COMMAND. Without COMMAND, open a prompt or read a script on standard input.

    `coord shell -- help` lists the commands. With -w or addWatch, a single COMMAND keeps running
    until its watches have ended.

    Exit status, of the last command: 0 done; 1 the servers refuse; 2 wrong usage; 69 no server
    answers; 130 Ctrl-C.
    """
    with lasting_imports():
        from coord.cli.shell.running import run_shell

    run_shell(hosts, history, command, as_json=as_json)
