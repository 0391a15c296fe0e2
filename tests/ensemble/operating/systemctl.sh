#!/bin/bash
# Stands in for systemd on the hosts of `hosts.py`. It runs a unit's command with only the unit's
# variables, but without its user and its sandbox.
set -e
name=$(basename "${!#}" .service)
pid_file=/etc/$name.pid

setting() { sed -n "s#^$1=##p" "/etc/systemd/system/$name.service"; }

start() {
    cd "$HOME"
    command="env -i PATH=$PATH $(setting Environment) $(cat /dev/null $(setting EnvironmentFile))"
    command+=" $(cat /etc/systemd/environment 2> /dev/null || true)"
    command+=" $(setting ExecStart | sed 's#^/opt/coord/bin/##')"
    mkdir -p "/var/lib/$(setting StateDirectory)"
    if [ "$(setting Type)" = oneshot ]; then exec $command; fi
    setsid $command >> "$HOME/$name.journal" 2>&1 &
    echo $! > "$pid_file"
}

stop() {
    [ -e "$pid_file" ] || return 0
    kill "$(< "$pid_file")" 2> /dev/null || true # it may have exited by itself
    tail --pid "$(< "$pid_file")" --sleep-interval 0.02 --follow /dev/null
    rm "$pid_file"
}

[[ $name != *.timer ]] || exit 0
case $1 in
    daemon-reload | disable) ;;
    is-active) if [ -e "$pid_file" ]; then echo active; else echo inactive; exit 3; fi ;;
    start | enable) start ;;
    stop) stop ;;
    restart) stop; start ;;
    set-environment) echo "$2" > /etc/systemd/environment ;;
    *) exit 2 ;;
esac
