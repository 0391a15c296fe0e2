# docs/operating/compose.md on three hosts. The worker of the programmers' page holds a lock.
enter operator
hosts=(10.0.0.1 10.0.0.2 10.0.0.3)

# at HOST COMMAND: runs it in the host's folder. worker WORDS: Compose for the worker.
at() { ssh $1 "cd coord && $2"; }
worker() { docker compose --progress quiet --project-directory /path/to/your/project "$@"; }
acknowledged() { logs project-worker-1 | grep -oP '^wrote \K.*'; }
writes_more_than() { (($(acknowledged | wc -l) > $1)); }
backup_check() { at 10.0.0.3 'docker compose run --rm backup backup check /var/lib/coord-backup'; }
is_backup_beyond() { [ "$(backup_check)" != "$1" ]; }
serves() { eventually coord status --strict; }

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

# serial PORT: prints the serial number of the certificate that 10.0.0.1 serves there.
serial() { openssl s_client -connect 10.0.0.1:$1 </dev/null 2>/dev/null | openssl x509 -noout -serial; }

# boot: cuts the power of all hosts, and waits for their engines.
boot() {
    for host in "${hosts[@]}"; do ssh root@$host 'kill -KILL $(cat /run/docker.pid)' || true; done
    for host in "${hosts[@]}"; do eventually ssh $host docker info; done
}

echo "== install, with the release's image on the hosts"
docker tag coord REGISTRY/coord:TAG
docker tag coord REGISTRY/coord:NEW
docker save --output images.tar released REGISTRY/coord:NEW
for host in "${hosts[@]}"; do
    ssh $host 'docker load --quiet && docker tag released REGISTRY/coord:TAG' <images.tar
done
rm images.tar
block operating-command
block operating-install
export COORD_ENV_FILE="$PWD/coord-ensemble/super.env"
serves
says 'access: closed' coord status
coord user add shop --write /shop --env-file shop.env
cp shop.env shop-authority.pem /path/to/your/project/
text guide-secure >/path/to/your/project/compose.yaml
echo shop.env >/path/to/your/project/.dockerignore
worker up --detach --build
eventually writes_more_than 0

echo "== an upgrade, which also adds the copy of the backups"
mkdir -p store
rclone serve webdav store --addr 10.0.0.9:8001 &>rclone.log &
printf '[store]\ntype = webdav\nurl = http://10.0.0.9:8001\n' | install -m 600 /dev/stdin coord-ensemble/10.0.0.3/rclone.conf
text operating-copy >coord-ensemble/10.0.0.3/compose.override.yaml
sed -i s/coord:TAG/coord:NEW/ coord-ensemble/*/compose.yaml
block operating-change
for host in "${hosts[@]}"; do
    says "^$(coord --version | cut -d' ' -f1-2)" at $host 'docker compose exec replica coord --version'
done
still_holds "an upgrade"
eventually says backup ls store/coord

echo "== who may do what"
password=$(grep -oP 'digest:super:\K.*' coord-ensemble/super.env)
key=$(grep -A1 'BEGIN.*PRIVATE KEY' coord-ensemble/10.0.0.3/coord.pem | tail -n 1)
data=(curl -sS --cacert coord-ensemble/http-authority.pem --output /dev/null --write-out '%{http_code}' https://10.0.0.1:4181/v1/data/shop)
says '^40[13]$' "${data[@]}"
says '^200$' "${data[@]}" --user "super:$password"
COORD_ENV_FILE= COORD_HOSTS=10.0.0.1 COORD_TLS_CA=shop-authority.pem exits 1 coord ls /shop
finds() { at 10.0.0.3 "docker compose exec $1 grep -rqsF -e $2 /etc /run /var/lib /tmp && echo yes || echo no"; }
says '^no no yes$' echo $(for service in replica gateway backup; do finds $service $password; done)
says '^yes no no$' echo $(for service in replica gateway backup; do finds $service $key; done)
says '^600 600 600 600$' at 10.0.0.3 'stat --format %a coord.pem coord-http.pem coord.toml coord-backup | xargs'
says '^2181$' ssh 10.0.0.3 "ps -eo uid:1,args | grep -E -- '-m [c]oord (serve|http|backup)' | cut -d' ' -f1 | sort -u"
says 'access: closed' at 10.0.0.1 'docker compose exec replica coord status'
eventually says '^healthy$' at 10.0.0.3 "docker compose ps --format '{{.Health}}' | sort -u"

echo "== the files of a second init are refused beside the first"
coord init --compose REGISTRY/coord:NEW --output again "${hosts[@]}" >/dev/null
scp -r again/10.0.0.1 10.0.0.1:again
says 'is already in use' ssh 10.0.0.1 'cd again && ! docker compose up --detach 2>&1'

echo "== a renewal"
coord certificates
block operating-change
says "$(openssl x509 -noout -serial <coord-ensemble/10.0.0.1/coord.pem)" serial 2181
eventually says "$(openssl x509 -noout -serial <coord-ensemble/10.0.0.1/coord-http.pem)" serial 4181
still_holds "a renewal"

echo "== a lost data folder"
at 10.0.0.2 'docker compose stop replica'
ssh root@10.0.0.2 'rm -r /var/lib/coord/*-2'
at 10.0.0.2 "$(text operating-empty)"
at 10.0.0.2 'docker compose up --detach'
serves
old=$(at 10.0.0.2 "$(text operating-empty)")
at 10.0.0.2 "docker compose run --rm replica sh -c 'cd /var/lib/coord && mv $old/* .' && docker compose up --detach"
serves
still_holds "a lost data folder"

echo "== a restore"
worker stop
eventually says rehears at 10.0.0.3 'docker compose logs rehearsal'
says 'has every moment' backup_check
for host in "${hosts[@]}"; do at $host "$(text operating-empty)"; done
at 10.0.0.3 "$(text operating-restore)"
for host in 10.0.0.1 10.0.0.2; do at $host 'docker compose up --detach'; done
serves
has_all_writes
met "a restore has all $(wc -l <expected) writes"
before=$(backup_check)
coord put /restored yes
eventually is_backup_beyond "$before"

echo "== down --volumes, and a boot without the data's disk"
for host in "${hosts[@]}"; do at $host 'docker compose down --volumes && docker compose up --detach'; done
serves
for host in "${hosts[@]}"; do ssh root@$host touch /disk-is-late; done
boot
for host in "${hosts[@]}"; do
    eventually says 'Permission denied' at $host 'docker compose logs replica'
    at $host '! docker compose run --rm replica rescue /var/lib/coord'
    says '^$' ssh root@$host 'find /var/lib/coord -type f -o ! -user root'
done
at 10.0.0.1 'docker compose logs --tail 1 replica'
for host in "${hosts[@]}"; do ssh root@$host mount --bind /mnt/disk /var/lib/coord; done
serves
has_all_writes
met "a boot without the disk founds no ensemble"

echo "== a rescue"
for host in "${hosts[@]}"; do at $host 'docker compose stop replica'; done
at 10.0.0.1 'docker compose run --rm -e COORD_TLS_CA=/etc/coord/coord-authority.pem replica rescue /var/lib/coord --yes'
for host in 10.0.0.2 10.0.0.3; do at $host "$(text operating-empty)"; done
for host in "${hosts[@]}"; do at $host 'docker compose up --detach'; done
serves
has_all_writes
kill %rclone
