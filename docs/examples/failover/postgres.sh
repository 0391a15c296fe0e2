#!/bin/sh
# Fail-over for PostgreSQL 15 or later, with streaming replication. Run it as root.
#
#   postgres.sh run             starts the sidecar
#   postgres.sh rewind IP:PORT  discards the commits that this primary lacks, to follow it again
#
#   ELECTION     the election's path, such as /postgres/primary
#   NAME         this server's IP:PORT
#   VOTERS       three servers' names, separated by spaces: no acknowledged commit is lost
#   ASYNC        yes, in place of VOTERS: a fail-over may lose the last commits
#   TIMEOUT      the sidecar's --timeout in seconds; 10 by default
#   REPLICATION  further words of primary_conninfo, such as user=replicator
#
# `coord failover postgres run --help` names PGPASSFILE, and the variables for other systems than
# Debian: PGDATA, PGBIN and PGSTART.
if [ "$1" = run ]; then
    set -- "$@" "$ELECTION" --timeout "${TIMEOUT:-10}s" --voters "$VOTERS"
    [ "$ASYNC" != yes ] || set -- "$@" --async
fi
exec coord failover postgres "$@" --data "$NAME"
