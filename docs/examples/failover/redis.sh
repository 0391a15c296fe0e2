#!/bin/sh
# Fail-over for Redis 7. `redis.sh run` starts the sidecar, which calls this script for each hook.
#
#   ELECTION       the election's path, such as /redis/primary
#   NAME           this Redis's IP:PORT
#   TIMEOUT        the sidecar's --timeout in whole seconds; 10 by default
#   REDISCLI_AUTH  Redis's password, if it has one
#   REDIS_PIDFILE  by default Debian's
#
# Each redis.conf needs `appendonly yes`, and `replicaof 127.0.0.1 1` to start as a replica of
# nobody. Never run CONFIG REWRITE, which removes that line on the primary.
me=$COORD_FAILOVER_DATA
timeout=${TIMEOUT:-10}
case $timeout in 0* | *[!0-9]*)
    echo "$0: TIMEOUT is $timeout: set it to a whole number of seconds, such as 10" >&2
    exit 2
    ;;
esac

at() { # SECONDS IP:PORT COMMAND...
    seconds=$1 address=$2
    shift 2
    # Without --foreground, `timeout` would leave the process group that the sidecar kills.
    timeout --foreground "$seconds" redis-cli -e -h "${address%:*}" -p "${address##*:}" "$@"
}
tenths() { echo "$((timeout * $1 / 10)).$((timeout * $1 % 10))"; } # of the timeout, in seconds
kill_redis() {
    # It hangs, and might wake up as a primary. systemd starts it again.
    kill -s KILL "$(cat "${REDIS_PIDFILE:-/run/redis/redis-server.pid}")"
}

case $1 in
run)
    exec coord failover run "$ELECTION" --data "$NAME" --timeout "${timeout}s" \
        --check "$0 check" --promote "$0 promote" --demote "$0 demote" \
        --follow "$0 follow" --position "$0 position"
    ;;
check)
    # PING fails while Redis loads its data.
    case $COORD_FAILOVER_ROLE:$(printf 'PING\nROLE\n' | at 60 "$me") in
    primary:PONG?master* | standby:PONG?slave* | :PONG*) ;;
    *) exit 1 ;;
    esac
    ;;
position)
    # Redis forgets its offset when it restarts from an AOF, so the primary also keeps it in a key.
    # The key has a little less, for it does not prove which write was the last.
    at 60 "$me" EVAL "
        local info = redis.call('INFO', 'replication')
        local offset = tonumber(info:match('master_repl_offset:(%d+)'))
        if offset == 0 then
            offset = info:find('role:master') and 1 or tonumber(redis.call('GET', KEYS[1]) or 0)
        end
        if ARGV[1] == 'primary' then
            redis.pcall('SET', KEYS[1], ('%.0f'):format(math.max(offset - 1, 1)))
        end
        return offset" 1 coord:position "$COORD_FAILOVER_ROLE"
    ;;
promote)
    # A primary whose sidecar has died may still run. If it does not answer, it is taken for dead.
    for old in $COORD_FAILOVER_UNFENCED; do
        at 0.3 "$old" REPLICAOF 127.0.0.1 1 >/dev/null
    done
    at 60 "$me" REPLICAOF NO ONE >/dev/null
    ;;
demote)
    # The two waits together must stay below a third of the timeout.
    answer=$(LC_ALL=C at "$(tenths 2)" "$me" ROLE 2>&1)
    case $answer in
    slave* | *"Connection refused"*) ;;
    master*)
        at "$(tenths 1)" "$me" REPLICAOF 127.0.0.1 1 >/dev/null ||
            { [ $? = 124 ] && kill_redis; } # 124: no answer in time
        ;;
    "" | BUSY*) kill_redis ;;
    *) echo "$answer" >&2 && exit 1 ;;
    esac
    ;;
follow)
    primary=$COORD_FAILOVER_PRIMARY
    case $(at 1 "$primary" ROLE) in master*) ;; *) exit 1 ;; esac
    at 1 "$me" REPLICAOF "${primary%:*}" "${primary##*:}" >/dev/null || exit
    # Until the link is up, the offset may belong to another history.
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        case $(at 1 "$me" INFO replication) in *master_link_status:up*) exit ;; esac
        sleep 0.1
    done
    exit 1
    ;;
*) echo "usage: $0 run" >&2 && exit 2 ;;
esac
