# Prepended to each script. If a command fails, the script prints that command and exits.
set -Eeuo pipefail
trap 'echo "failed with $?: $BASH_COMMAND" >&2' ERR

# says PATTERN COMMAND...: the command succeeds, and its output matches.
says() {
    local said
    said=$("${@:2}") && [[ $said =~ $1 ]] || { echo "not '$1' from ${*:2}: $said" >&2; return 1; }
}

# exits STATUS COMMAND...
exits() {
    local status=0
    "${@:2}" || status=$?
    [ $status = "$1" ] || { echo "$status, not $1, from ${*:2}" >&2; return 1; }
}

# eventually COMMAND...: it succeeds within five minutes.
eventually() {
    local end=$((SECONDS + 300))
    while ((SECONDS < end)); do
        "$@" &>/dev/null && return
        sleep 1
    done
    "$@"
}

