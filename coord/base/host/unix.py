"""The system calls and constants that every Unix has and Windows lacks.

Code outside the server must check `IS_HERE`, which means "this is Unix", before it uses them.
Linux-only names do not belong here; their users check with `hasattr`. Modules that mypyc compiles
bypass this module: they call `os` and the like directly, with a `type: ignore` for Windows.
"""

# ruff: noqa: F401

import sys

if sys.platform == "win32":
    from typing import Any

    IS_HERE = False

    def __getattr__(name: str) -> Any:
        raise AttributeError(f"Windows has no {name}: this part of coord needs Linux, macOS or BSD")

else:
    try:
        import fcntl
        from fcntl import LOCK_EX, LOCK_NB, flock
        from mmap import MAP_ANONYMOUS, MAP_PRIVATE, PROT_READ
        from os import (
            O_DIRECTORY,
            O_NOFOLLOW,
            O_NONBLOCK,
            chown,
            getegid,
            geteuid,
            getgrouplist,
            getgroups,
            getsid,
            killpg,
            pwrite,
            set_blocking,
            setgid,
            setgroups,
            setuid,
            statvfs,
        )
        from resource import RLIMIT_NOFILE, RUSAGE_SELF, getrlimit, getrusage, setrlimit
        from signal import (
            SIG_BLOCK,
            SIG_UNBLOCK,
            SIGHUP,
            SIGKILL,
            SIGQUIT,
            SIGUSR1,
            SIGUSR2,
            pthread_sigmask,
        )
    except ImportError:
        IS_HERE = False
    else:
        IS_HERE = True
