# docs/guide/compose.md, but for its secure servers, which operator.sh has.
cd /path/to/your/project
lock_url="127.0.0.1:4181/v1/locks/job?holder=$(mcookie)&ttl=10s"

answers_the_host() {
    docker run --rm --network host --entrypoint python3 coord -c '
from coord import client
with client.blocking.connect() as zk, zk.lock("/jobs/report"): pass'
    says valid_ms curl -fsS -X PUT "$lock_url"
    says '<html' curl -fsS localhost:3181/console
}

echo "== one command"
block guide-run &>dev.log &
eventually grep Ctrl-C dev.log
answers_the_host
exits 1 grep -i warning dev.log
docker stop $(docker ps --quiet --filter publish=2181)
wait $!

echo "== dev stays on the loopback of a host's network"
start own --network host coord dev --replicas 1
eventually has_health healthy own
says 'only on loopback' logs own
exits 1 grep -v 127.0.0.1: <(ss -Hltn 'sport = 2181 or sport = 2888 or sport = 3181 or sport = 4181')
remove own

echo "== a compose file"
text guide-compose >compose.yaml
docker compose --progress quiet up --detach --wait
eventually says wrote docker compose logs worker
says /shop/job docker compose exec -T coord coord locks
answers_the_host
docker compose exec -T coord coord put /kept before
docker compose --progress quiet down
docker compose --progress quiet up --detach --wait coord
says '^before$' docker compose exec -T coord coord get /kept

echo "== other commands become healthy, also below an init in a read-only container"
beside=(--network project_default --env COORD_HOSTS=coord --init --read-only --tmpfs /tmp)
start three "${beside[@]}" coord dev --port 3000 --super-password secret
eventually has_health healthy three
start gateway "${beside[@]}" coord http --listen 0.0.0.0:8000
start backup "${beside[@]}" --volume backups:/var/lib/coord-backup --env COORD_AUTH=digest:super:secret \
    coord backup --follow /var/lib/coord-backup --hosts three:3000
for name in gateway backup; do eventually has_health healthy $name; done
docker exec gateway coord put --hosts three:3002 /a b
says '^before$' docker exec three curl -fsS gateway:8000/v1/data/kept
eventually says 'has every moment' docker exec backup coord backup check /var/lib/coord-backup
remove three gateway backup

echo "== the table of hand-overs"
# hands_over NAME SECONDS ACTION OPTIONS...: after ACTION the standby enters in about that time.
hands_over() {
    local worker=(--network project_default --env COORD_HOSTS=coord --env LOCK=/$1 "${@:4}" project-worker)
    start $1 "${worker[@]}"
    eventually says holds logs $1
    start $1-standby "${worker[@]}"
    eventually says waits logs $1-standby
    local began=$(date +%s%3N)
    docker $3 $1 >/dev/null # ACTION may have several words
    eventually says holds logs $1-standby
    local entered=$(logs --timestamps $1-standby | grep -oP '^\S+(?= holds)')
    local took=$(($(date --date $entered +%s%3N) - began))
    met "$1 hands over in $took ms"
    ((took < ($2 + 3) * 1000 && took > ($2 - 5) * 1000))
    remove $1 $1-standby
}
hands_over handler 1 stop
hands_over no-handler 20 stop --env HANDLER=no
hands_over init 10 stop --env HANDLER=no --init
hands_over killed 10 kill
hands_over paused 10 pause
hands_over cut-off 10 'network disconnect project_default'
docker compose --progress quiet down --volumes
