"""Every command of the shell, under zkCli.sh's name and with its options; `watch` is our own."""

from typing import Final

from coord.cli.shell import ensemble, nodes, quotas, sessions
from coord.cli.shell.syntax import ShellCommand

_RECONFIG = (
    "reconfig [-s] [-v VERSION] [-file PATH | -members SERVERS | [-add SERVERS] [-remove IDS]]"
)

COMMANDS: Final[dict[str, ShellCommand]] = {
    "addWatch": ShellCommand(
        "addWatch [-m PERSISTENT|PERSISTENT_RECURSIVE] PATH",
        "write every event of PATH, and of all below it unless -m PERSISTENT",
        sessions.add_watch,
        "m:",
    ),
    "addauth": ShellCommand(
        "addauth SCHEME CREDENTIAL",
        "add an identity: digest USER:PASSWORD",
        nodes.add_auth,
        "",
        (1, 2),
    ),
    "close": ShellCommand("close", "end the session", sessions.close, "", (0, 0)),
    "config": ShellCommand(
        "config [-c] [-w] [-s]",
        "show the members, with -c where clients connect",
        ensemble.config,
        "c w s",
        (0, 0),
    ),
    "connect": ShellCommand(
        "connect [HOSTS]", "begin a new session, with HOSTS", sessions.connect, "", (0, 1)
    ),
    "create": ShellCommand(
        "create [-s] [-e] [-c] [-t TTL] [-p] [--json] [--dry-run] PATH [DATA] [ACL]",
        "create a znode: sequential, ephemeral, container, TTL in ms or as 30s, with its parents",
        nodes.create,
        "s e c t: p -json -dry-run",
        (1, 3),
    ),
    "delete": ShellCommand(
        "delete [-v VERSION] [-r] PATH [VERSION]",
        "delete a znode, with -r all below it too",
        nodes.delete,
        "v: r",
        (1, 2),
    ),
    "deleteall": ShellCommand(
        "deleteall PATH [-b BATCH]",
        "delete a znode and all below it, BATCH at once",
        nodes.delete_all,
        "b:",
    ),
    "delquota": ShellCommand(
        "delquota [-n|-b|-N|-B] PATH", "take limits away", quotas.delete_quota, "n b N B"
    ),
    "exit": ShellCommand("exit", "leave the shell", sessions.end, "", (0, 0)),
    "get": ShellCommand(
        "get [-s] [-w] [-b|-x] PATH",
        "show data, with -b as base64, with -x byte by byte; with -s the Stat",
        nodes.get,
        "s w b x",
    ),
    "getAcl": ShellCommand("getAcl [-s] PATH", "show the ACL", nodes.get_acl, "s"),
    "getAllChildrenNumber": ShellCommand(
        "getAllChildrenNumber PATH", "count all below PATH", nodes.get_all_children_number
    ),
    "getEphemerals": ShellCommand(
        "getEphemerals [PATH]",
        "list the ephemeral znodes of this session",
        nodes.get_ephemerals,
        "",
        (0, 1),
    ),
    "help": ShellCommand(
        "help [COMMAND]", "list the commands, or explain one", sessions.show_help, "", (0, 1)
    ),
    "history": ShellCommand(
        "history", "list the lines of this shell", sessions.history, "", (0, 0)
    ),
    "listquota": ShellCommand("listquota PATH", "show limits and what is used", quotas.list_quota),
    "ls": ShellCommand(
        "ls [-s] [-w] [-R] [PATH]",
        "list children, with -R all below",
        nodes.ls,
        "s w R",
        (0, 1),
    ),
    "printwatches": ShellCommand(
        "printwatches [on|off]", "whether events are written", sessions.print_watches, "", (0, 1)
    ),
    "quit": ShellCommand("quit", "leave the shell", sessions.end, "", (0, 0)),
    "reconfig": ShellCommand(
        _RECONFIG,
        "change the members",
        ensemble.reconfig,
        "s v: file: members: add: remove:",
        (0, 0),
    ),
    "redo": ShellCommand("redo NUMBER", "carry out a line of the history again", sessions.redo),
    "removewatches": ShellCommand(
        "removewatches PATH [-c|-d|-p|-r|-a] [-l]",
        "remove watches: of children, of data, persistent, recursive, all",
        sessions.remove_watches,
        "c d p r a l",
    ),
    "set": ShellCommand(
        "set [-s] [-b] [-v|--if-version VERSION] [--json] [--dry-run] PATH DATA [VERSION]",
        "replace data, if it has this VERSION; with -b DATA is base64, with --json it must be JSON",
        nodes.set_data,
        "s b v: -if-version: -json -dry-run",
        (2, 3),
    ),
    "setAcl": ShellCommand(
        "setAcl [-s] [-v VERSION] [-R] PATH ACL",
        "replace the ACL: scheme:id:cdrwa,…",
        nodes.set_acl,
        "s v: R",
        (2, 2),
    ),
    "setquota": ShellCommand(
        "setquota -n|-b|-N|-B LIMIT PATH",
        "limit znodes or bytes; N and B refuse what goes over",
        quotas.set_quota,
        "n: b: N: B:",
    ),
    "stat": ShellCommand("stat [-w] PATH", "show the Stat", nodes.stat, "w"),
    "sync": ShellCommand(
        "sync [PATH]", "wait for all that was written before", nodes.sync, "", (0, 1)
    ),
    "version": ShellCommand(
        "version", "show the version of this shell", ensemble.show_version, "", (0, 0)
    ),
    "watch": ShellCommand("watch PATH", "show data at once and after each change", nodes.watch),
    "whoami": ShellCommand(
        "whoami", "list the identities of the session", nodes.who_am_i, "", (0, 0)
    ),
}
"""ShellCommand -> how it is written, what it does."""
