#!/bin/sh
# Fail-over for a virtual IPv4 address. `address.sh run` starts the sidecar, which calls this script
# for each hook. Run it as root. It needs iproute2 and iputils-arping.
#
#   ELECTION  the election's path, such as /web/address
#   NAME      this host's name
#   TIMEOUT   the sidecar's --timeout in whole seconds; 10 by default
#   ADDRESS   the virtual address, such as 10.0.0.100
#   DEVICE    the network device, such as eth0
#   SERVICE   a shell line that succeeds if this host can serve, such as `curl -fs localhost/health`
timeout=${TIMEOUT:-10}
case $timeout in 0* | *[!0-9]*)
    echo "$0: TIMEOUT is $timeout: set it to a whole number of seconds, such as 10" >&2
    exit 2
    ;;
esac

has_address() { [ -n "$(ip -o address show to "$ADDRESS/32")" ]; }
hold_address() {
    # Each check renews the address. If the sidecar dies or stops, the kernel removes the address.
    # That must come before another host's promotion, which can follow after 0.8 of the timeout. The
    # last check may be 0.1 of it old, so a sidecar that restarts has 0.6 to renew the address.
    lifetime=$((timeout * 7 / 10))
    ip address replace "$ADDRESS/32" dev "$DEVICE" valid_lft $lifetime preferred_lft $lifetime
}

case $1 in
run)
    exec coord failover run "$ELECTION" --data "$NAME" --timeout "${timeout}s" \
        --check "$0 check" --promote "$0 promote" --demote "$0 demote"
    ;;
check)
    case $(ip -o link show dev "$DEVICE") in *LOWER_UP*) ;; *) exit 1 ;; esac
    if [ "$COORD_FAILOVER_ROLE" = primary ]; then
        has_address && hold_address || exit
    fi
    sh -c "${SERVICE:-true}" >/dev/null
    ;;
promote)
    hold_address || exit
    # Tell the neighbours twice, a second apart. The announcement need not wait for that.
    arping -q -U -c 2 -I "$DEVICE" "$ADDRESS" &
    ;;
demote)
    ! has_address || ip address delete "$ADDRESS/32" dev "$DEVICE"
    ;;
*) echo "usage: $0 run" >&2 && exit 2 ;;
esac
