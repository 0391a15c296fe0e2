#!/bin/sh
# Fail-over for PostgreSQL 15 with streaming replication. Run it as root.
#
#   postgres.sh run             starts the sidecar, which calls this script for each hook
#   postgres.sh rewind IP:PORT  discards the writes that this primary lacks, to follow it again
#
#   ELECTION     the election's path, such as /postgres/primary
#   NAME         this server's IP:PORT
#   TIMEOUT      the sidecar's --timeout in whole seconds; 10 by default
#   REPLICATION  further words of primary_conninfo, such as user=replicator
#   PGDATA, PGBIN, PGSTART, PGPASSFILE  see below; the defaults are Debian's
#
# The user postgres must be able to log in at every server over TCP, by the password file.
# Each postgresql.conf needs wal_log_hints = on, wal_retrieve_retry_interval = 200ms, and a
# wal_keep_size that covers a standby's absence. To make each server start as a standby, run
# `systemctl edit postgresql@15-main`, and add:
#
#   [Service]
#   ExecStartPre=install -o postgres -m 600 /dev/null /var/lib/postgresql/15/main/standby.signal
me=${COORD_FAILOVER_DATA:-$NAME}
timeout=${TIMEOUT:-10}
case $timeout in 0* | *[!0-9]*)
    echo "$0: TIMEOUT is $timeout: set it to a whole number of seconds, such as 10" >&2
    exit 2
    ;;
esac
: "${PGSTART:=systemctl restart --no-block postgresql@15-main}"
export PGDATA="${PGDATA:-/var/lib/postgresql/15/main}"
export PGPASSFILE="${PGPASSFILE:-/var/lib/postgresql/.pgpass}"
export PATH="${PGBIN:-/usr/lib/postgresql/15/bin}:$PATH"
export PGUSER=postgres PGDATABASE=postgres PGCONNECT_TIMEOUT=2

at() { psql -XAtq -h "${1%:*}" -p "${1##*:}" -c "$2"; }
sql() { at "$me" "$1"; }
as_postgres() { (cd / && setpriv --reuid=postgres --regid=postgres --init-groups "$@"); }
set_source() {
    sql "alter system set primary_conninfo = '$1'" && sql 'select pg_reload_conf()' >/dev/null
}
is_stopped() {
    as_postgres pg_ctl status >/dev/null
    [ $? = 3 ]
}
tenths() { echo "$((timeout * $1 / 10)).$((timeout * $1 % 10))"; } # of the timeout, in seconds
stop_within() { as_postgres timeout --foreground "$1" pg_ctl -s stop -m "$2"; }
stop() {
    # A fast stop sends the last WAL to the standbys. The two waits together must stay below a
    # third of the timeout.
    is_stopped || stop_within "$(tenths 2)" fast || stop_within "$(tenths 1)" immediate || {
        pid=$(head -n 1 "$PGDATA/postmaster.pid")
        # shellcheck disable=SC2046 # one word for each child
        kill -s KILL $(cat "/proc/$pid/task/$pid/children") "$pid"
        is_stopped
    }
}
start_as_standby() {
    as_postgres touch "$PGDATA/standby.signal" && rm -f "$PGDATA/coord.promoting" || return
    $PGSTART
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        pg_isready -q -h "${me%:*}" -p "${me##*:}" && break
        sleep 0.1
    done
}

case $1 in
run)
    exec coord failover run "$ELECTION" --data "$NAME" --timeout "${timeout}s" \
        --check "$0 check" --promote "$0 promote" --demote "$0 demote" \
        --follow "$0 follow" --position "$0 position"
    ;;
check)
    case $COORD_FAILOVER_ROLE:$(sql 'select pg_is_in_recovery()') in
    primary:f | standby:t | :?) ;;
    *) exit 1 ;;
    esac
    ;;
position)
    sql "select case when pg_is_in_recovery()
        then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
        else pg_current_wal_flush_lsn() end - '0/0'"
    ;;
promote)
    # A primary whose sidecar has died may still run, so tell it to stop. If it does not answer,
    # it is taken for dead. If your hosts have a power switch, use that here too.
    for old in $COORD_FAILOVER_UNFENCED; do
        timeout --foreground 1 psql -Xq -h "${old%:*}" -p "${old##*:}" -c "
            copy (select where false) to program 'test -e standby.signal ||
            { touch standby.signal; kill -s QUIT \$(head -n 1 postmaster.pid); }'" 2>/dev/null
    done
    # If this hook is killed, the server still finishes the promotion. The file tells `demote`.
    as_postgres touch "$PGDATA/coord.promoting" || exit
    [ "$(sql 'select case when pg_is_in_recovery() then pg_promote() else true end')" = t ] &&
        set_source '' && rm "$PGDATA/coord.promoting"
    ;;
demote)
    [ -e "$PGDATA/standby.signal" ] && [ ! -e "$PGDATA/coord.promoting" ] &&
        [ "$(sql 'select pg_is_in_recovery()')" = t ] && exit
    # As a standby it can tell its position, send its last WAL, and be promoted again.
    stop && start_as_standby
    ;;
follow)
    primary=$COORD_FAILOVER_PRIMARY
    # This query fails on a standby.
    timeline=$(at "$primary" "select
        ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int") || exit
    source="host=${primary%:*} port=${primary##*:} $REPLICATION"
    [ "$(sql 'show primary_conninfo')" = "$source" ] || set_source "$source" || exit
    # A diverged server never reaches the primary's timeline, and so stays out until it is rewound.
    for _ in 1 2 3 4 5; do
        receiver=$(sql 'select status, received_tli from pg_stat_wal_receiver')
        [ "$receiver" = "streaming|$timeline" ] && exit
        sleep 0.2
    done
    exit 1
    ;;
rewind)
    # No hook does this: a rewind that is killed halfway ruins the data folder.
    [ "$(sql 'select pg_is_in_recovery()')" = t ] || { echo "$me is no standby" >&2 && exit 1; }
    at "$2" checkpoint && as_postgres pg_ctl -s stop -m fast &&
        as_postgres pg_rewind -D "$PGDATA" --source-server="host=${2%:*} port=${2##*:}" &&
        as_postgres sh -c "echo \"primary_conninfo = 'host=${2%:*} port=${2##*:} $REPLICATION'\" \
            >> '$PGDATA/postgresql.auto.conf'" &&
        start_as_standby
    ;;
*) echo "usage: $0 run, or $0 rewind IP:PORT" >&2 && exit 2 ;;
esac
