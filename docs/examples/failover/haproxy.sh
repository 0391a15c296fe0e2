#!/bin/sh
# Points HAProxy at the primary of a service. `haproxy.sh run` follows the election. It needs socat.
#
#   ELECTION         the election's path, such as /redis/primary
#   HAPROXY_SECTION  the name of the section from haproxy.cfg; by default redis
#   HAPROXY_CONFIG   the file with that section; by default Debian's
#   HAPROXY_SOCKET   its `stats socket` with `level admin`; by default Debian's
section=${HAPROXY_SECTION:-redis}
config=${HAPROXY_CONFIG:-/etc/haproxy/haproxy.cfg}
server=$section/$section-primary

tell() { echo "$1" | socat - "unix:${HAPROXY_SOCKET:-/run/haproxy/admin.sock}"; }

case $1 in
run)
    grep -q "^[[:space:]]*server $section-primary " "$config" ||
        { echo "$config has no server $section-primary: check HAPROXY_SECTION" >&2 && exit 2; }
    # With --fail the watch ends if HAProxy does not answer, and systemd tries again.
    exec coord watch --fail "$ELECTION" -- "$0" point
    ;;
point)
    primary=$(cat)
    case $primary in *[!0-9.:]*) echo "the primary's name is not IP:PORT" >&2 && exit 1 ;; esac
    # The file is for HAProxy's next start or reload. The lock is for the scripts of other services.
    flock "$(dirname "$config")" sed -i \
        "s/^\([[:space:]]*server $section-primary\) .*/\1 ${primary:-127.0.0.1:1 disabled}/" \
        "$config" || exit
    orders="set server $server state maint; shutdown sessions server $server"
    if [ -n "$primary" ]; then
        # A restart of this script must not cut the connections to the right primary.
        in_use=$(tell "show servers state $section" | awk '$6 == 2 { print $5 ":" $19 }')
        [ "$primary" = "$in_use" ] && exit
        orders="$orders; set server $server addr ${primary%:*} port ${primary##*:}"
        orders="$orders; set server $server state ready"
    fi
    tell "$orders" >/dev/null
    ;;
*) echo "usage: $0 run" >&2 && exit 2 ;;
esac
