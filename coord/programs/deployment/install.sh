#!/bin/sh
# Installs this folder of `coord init` on its host. As root: sh install.sh [--no-start]
#
# 1. It is only for the first installation: it replaces no file, and restarts nothing.
# 2. It checks the host and the folder before it changes anything.
# 3. It starts only the units that it adds. Another may have been stopped on purpose.
# 4. Running it again finishes an interrupted run. After a finished run, it changes nothing.
set -eu
umask 022
PATH=$PATH:/usr/sbin:/sbin
CDPATH='' cd -- "$(dirname -- "$0")"
units=/etc/systemd/system
finished=/etc/coord-installed

fail() { echo "install.sh: $*" >&2; exit 1; }
refuse() { fail "$*. Nothing was changed."; }
is_there() { [ -e "$1" ] || [ -L "$1" ]; }
as_coord() { (cd / && runuser -u coord -- "$@"); }

path_in() { sed -n "s/^$2\$/\1/p" "$1" | sed 's/"//g; s/%%/%/g'; } # UNIT PATTERN
program_of() { path_in "$1.service" 'ExecStart=\(.*\) serve .*'; }

# Names the folder that a replica's file is from. The id counts too, because an added host's file is
# a copy of a member's.
mark_of() {
    echo "$(grep -so '^# folder [0-9a-f]*' "$1") $(grep -som1 '^ *id *= *[0-9]*' "$1" | tr -d ' ')"
}

refuse_other_replicas() { # NAME
    for file in /etc/coord.toml /etc/coord-[0-9]*.toml "$units/$1.service"; do
        installed=/etc/$(basename "${file%.*}").toml
        [ ! -e "$file" ] || echo "$marks" | grep -qFx "$(mark_of "$installed")" ||
            refuse "this host has $file, which is not from this folder: check the host and the folder." \
                "To replace its ensemble, follow \"Starting over or uninstalling\" in the manual. Do not" \
                "just remove that file: the replica's data would keep the old access mode and password"
    done
}

refuse_other_authority() {
    [ -e coord-authority.pem ] && [ -e /etc/coord-authority.pem ] || return 0
    if grep -qvFxf /etc/coord-authority.pem coord-authority.pem; then
        refuse "/etc/coord-authority.pem lacks this folder's authority: the folder is outdated," \
            "or of another ensemble"
    fi
}

steps_behind_nat() { # FILE
    printf '%s' "If this is that host, behind NAT, let it listen at 0.0.0.0. At the top of $1, add" \
        " peer_address = \"0.0.0.0:PORT\" with the port of its own peer, and"
    if grep -q '^tls_client_address' "$1"; then
        printf ' write 0.0.0.0 in tls_client_address'
    else
        printf ' client_address = "0.0.0.0:PORT" with the port of its own client'
    fi
    ! grep -q '^metrics_address' "$1" || printf '. Write 0.0.0.0 in metrics_address too'
    [ ! -e coord-http.service ] || printf '. Write 0.0.0.0 after --listen in coord-http.service'
    printf '. Then run this again'
}

refuse_other_host() { # NAME
    said=$("$(program_of "$1")" serve --check --log-level error "$1.toml") ||
        refuse "correct $PWD/$1.toml, and run this again"
    host=$(echo "$said" | sed -n 's/.*, clients at \[*\([^] ]*\)\]*:[0-9]*[, ].*/\1/p')
    case $host in localhost | 127.* | ::1 | 0.0.0.0 | ::) return ;; esac
    why="$host is no address of this host: run this on that host. $(steps_behind_nat "$1.toml")"
    for address in "$host" $(getent ahosts "$host" | cut -d' ' -f1); do
        case $address in
        127.* | ::1)
            why="$host is $address here, which no other host reaches: write this host's real"
            why="$why address for that name in /etc/hosts, and run this again"
            ;;
        *) if ip -o address show to "$address" 2>/dev/null | grep -q .; then return; fi ;;
        esac
    done
    refuse "$why"
}

check_replica() { # NAME
    grep -q '^# folder ' "$1.toml" ||
        refuse "$PWD/$1.toml lacks its line '# folder ...': copy that from a file of coord init"
    [ -e "$1.service" ] || refuse "$PWD has no $1.service: copy it too"
    refuse_other_replicas "$1"
    [ -x "$(program_of "$1")" ] || refuse "install coord as $(program_of "$1") first"
    [ -e "$units/$1.service" ] || refuse_other_host "$1"
}

add_user() {
    getent group "$1" >/dev/null || groupadd --system "$1"
    getent passwd "$1" >/dev/null || useradd --system -g "$1" "$1"
}

add_file() { # FILE FOLDER MODE GROUP
    if [ ! -e "$1" ] || cmp -s "$1" "$2/$1"; then
        return
    elif is_there "$2/$1"; then
        echo "kept $2/$1, which differs from this folder's"
    else # in one step, so that an interruption or a power cut leaves no half file
        install -m "$3" -g "$4" "$1" "$2/.$1.new"
        sync "$2/.$1.new"
        mv "$2/.$1.new" "$2/$1"
        echo "installed $2/$1"
    fi
}

add_replica() { # NAME
    add_file "$1.toml" /etc 640 coord
    [ ! -e "$units/$1.service" ] || return 0
    data=$(path_in "$1.service" 'ReadWritePaths=\(.*\)')
    if [ -n "$data" ]; then # a folder that holds something keeps its owner
        find "$data/" -mindepth 1 ! -name lost+found 2>/dev/null | grep -q . ||
            install -d -o coord -g coord -m 700 "$data"
        as_coord test -w "$data" || fail "let the user coord write to $data, and run this again"
    fi
    as_coord "$(program_of "$1")" serve --check "/etc/$1.toml" ||
        fail "the user coord cannot run the replica of /etc/$1.toml: correct that, and run this again"
}

add_unit() { # UNIT
    [ -e "$1" ] || return 0
    pending=$units/.$1.pending # outlasts an interruption before the start
    is_there "$units/$1" || : >"$pending"
    add_file "$1" $units 644 root
    systemctl daemon-reload
    if $starts && [ -e "$pending" ]; then
        systemctl enable --quiet --now --no-block "$1" ||
            fail "cannot start $1: correct that, and run this again"
        echo "started $1"
    else
        case $(systemctl is-active "$1") in
        active | activating) ;;
        *) echo "$1 is left stopped. When it should run: systemctl enable --now --no-block $1" ;;
        esac
    fi
    rm -f "$pending"
}

case $* in
'') starts=true ;;
--no-start) starts=false ;;
*) refuse "the only option is --no-start" ;;
esac
[ "$(id -u)" = 0 ] || refuse "run this as root"
for tool in systemctl ip getent groupadd useradd runuser cmp find; do
    command -v $tool >/dev/null || refuse "install the program $tool first"
done
replicas=$(for file in coord.toml coord-[0-9]*.toml; do [ ! -e "$file" ] || echo "${file%.toml}"; done)
[ -n "$replicas" ] || refuse "$PWD has no coord.toml: copy the host's whole folder"
marks=$(for name in $replicas; do mark_of "$name.toml"; done)
if grep -qsFx "$marks" $finished; then
    echo "Nothing was changed: $finished lists the installation of this folder as finished."
    exit 0
fi
for name in $replicas; do check_replica "$name"; done
refuse_other_authority

add_user coord
if [ -e coord-http.service ]; then
    add_user coord-http
    add_file coord-http.pem /etc 640 coord-http
fi
add_file coord-authority.pem /etc 644 root
add_file coord.pem /etc 640 coord
add_file coord-backup /etc 600 root
for name in $replicas; do add_replica "$name"; done

add_file coord-rehearsal.service $units 644 root
for name in $replicas; do add_unit "$name.service"; done
for unit in coord-http.service coord-backup.service coord-rehearsal.timer; do add_unit $unit; done
echo "$marks" >>$finished
if [ -e ../super.env ]; then echo Done.; else echo "Done. Delete this copy of the folder: it has secrets."; fi
