# What the parts on docs/operating/compose.md share. The worker of the programmers' page holds a lock.
hosts=(10.0.0.1 10.0.0.2 10.0.0.3)

# at HOST COMMAND: runs it in the host's folder. worker WORDS: Compose for the worker.
at() { ssh $1 "cd coord && $2"; }
worker() { docker compose --progress quiet --project-directory /path/to/your/project "$@"; }
acknowledged() { logs project-worker-1 | grep -oP '^wrote \K.*'; }
writes_more_than() { (($(acknowledged | wc -l) > $1)); }
backup_check() { at 10.0.0.3 "$(text operating-verify)"; }
is_backup_beyond() { [ "$(backup_check)" != "$1" ]; }
serves() { eventually coord status --strict; }

# everywhere COMMAND: runs it on all hosts at once.
everywhere() { printf '%s\n' "${hosts[@]}" | xargs --max-procs 3 -I {} ssh {} "$1"; }

# load IMAGE...: gives the hosts these images of the desk.
load() {
    docker save --output /check/images.tar "$@"
    everywhere 'docker load --quiet --input /check/images.tar'
    rm /check/images.tar
}

# use IMAGE: the desk's function `coord` runs this image, which also gets the page's name.
use() { docker tag $1 localhost/coord:TAG && block operating-command; }

# tries_command LOGIN: runs command.sh there.
tries_command() {
    ssh $1 mkdir command
    scp coord-ensemble/{super.env,authority.pem} $1:command/
    ssh $1 'cd command && bash /check/command.sh && rm -r ../command'
}

start_worker() {
    export COORD_ENV_FILE="$PWD/coord-ensemble/super.env"
    serves
    says 'access: closed' coord status
    coord user add shop --write /shop --env-file shop.env
    cp shop.env shop-authority.pem /path/to/your/project/
    text guide-secure >/path/to/your/project/compose.yaml
    echo shop.env >/path/to/your/project/.dockerignore
    worker up --detach --build
    eventually writes_more_than 0
}

has_all_writes() {
    sort <(acknowledged) >expected
    coord ls /shop/writes | sort >found
    [ -s expected ] && [ -z "$(comm -23 expected found)" ]
}

# still_holds WHAT: the worker has never lost its lock, and goes on writing.
still_holds() {
    eventually writes_more_than $(acknowledged | wc -l)
    says '^1$' grep -c ^holds <(logs project-worker-1)
    has_all_writes
    met "the lock and $(wc -l <expected) writes outlast $1"
}

upgrade() {
    use coord
    sed -i s/coord:TAG/coord:NEW/ coord-ensemble/*/compose.yaml
    block operating-change
    coord --version >version
    for host in "${hosts[@]}"; do
        diff version <(at $host 'docker compose exec replica coord --version')
    done
}

# restore WHAT: the page's steps. The file on the host with the backup has an outdated super password.
restore() {
    worker stop
    at 10.0.0.3 "sed -i '/^super_digest /s/:.*/:$(openssl rand -base64 20 | tr / +)\"/' coord.toml"
    says 'has every moment' backup_check
    everywhere "cd coord && $(text operating-empty)"
    says 'add --super-password backup' at 10.0.0.3 "! ($(text operating-restore)) 2>&1"
    at 10.0.0.3 "$(text operating-restore | sed 's#/etc/coord/coord.toml#& --super-password backup#')"
    for host in 10.0.0.1 10.0.0.2; do at $host "$(text operating-start-others)"; done
    serves # the page's loop has no time limit
    says shop block operating-await
    has_all_writes
    met "a restore $1 has all $(wc -l <expected) writes"
    local before=$(backup_check)
    coord put /restored yes
    eventually is_backup_beyond "$before"
}

# boot_without_disks: cuts the power of all hosts, and waits for their engines.
boot_without_disks() {
    for host in "${hosts[@]}"; do
        ssh root@$host 'touch /disk-is-late && kill -KILL $(cat /run/docker.pid)' || true
    done
    for host in "${hosts[@]}"; do eventually ssh $host 'test ! -e /disk-is-late && /usr/bin/docker info'; done
}

has_no_data() { says '^$' ssh root@$1 'find /var/lib/coord -type f -o ! -user root'; }
mount_disks() { for host in "${hosts[@]}"; do ssh root@$host mount --bind /mnt/disk /var/lib/coord; done; }

# Leaves the hosts as the next part expects them.
uninstall() {
    worker down
    everywhere 'cd coord && docker compose down && rm -r ../coord'
    ssh root@10.0.0.3 'find /var/lib/coord-backup -mindepth 1 -delete && chown root: /var/lib/coord-backup'
}
