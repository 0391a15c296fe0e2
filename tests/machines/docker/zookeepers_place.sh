# Three servers of a compose file that was written for ZooKeeper's image, and a gateway to them.
enter zoo
servers='server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181'
{
    echo services:
    for id in 1 2 3; do
        echo "  zoo$id:
    image: coord
    container_name: zoo$id
    hostname: zoo$id
    healthcheck: {interval: 2s}
    environment:
      ZOO_MY_ID: $id
      ZOO_SERVERS: $servers
      ZOO_TICK_TIME: 3000
      ZOO_4LW_COMMANDS_WHITELIST: ruok,srvr,conf
      ZOO_CFG_EXTRA: maxSessionTimeout=77000 readonlymode.enabled=false
      COORD_HOSTS: zoo$id:2181"
    done
} >compose.yaml
compose() { docker compose --progress quiet "$@"; }

# Health checks that public Compose files use for ZooKeeper.
checks=(
    'zkServer.sh status'
    './bin/zkServer.sh status'
    'curl -fsS http://localhost:8080/commands/ruok'
    'curl -fsS http://localhost:8080/commands/stat | grep -q server_state'
    'wget -q -O - http://localhost:8080/commands/ruok'
    'echo ruok | nc -w 2 localhost 2181 | grep imok'
    'nc -z localhost 2181'
)

echo "== three servers in the place of ZooKeeper's image"
compose up --detach --wait
runs_as zoo1 1000
says 'tickTime=3000.*maxSessionTimeout=77000' docker exec zoo1 sh -c 'echo conf | nc zoo2 2181'
for check in "${checks[@]}"; do docker exec zoo1 sh -c "$check"; done
docker exec zoo1 coord put /before kept

echo "== one stops, and then all"
compose stop zoo1
says '^0$' docker inspect --format '{{.State.ExitCode}}' zoo1
for check in "${checks[@]}"; do docker run --rm --volumes-from zoo1 coord sh -c "! $check"; done
docker exec zoo2 coord put /after 'caught up'
compose stop zoo2
eventually has_health unhealthy zoo3
compose stop zoo3
compose up --detach --wait
says '^kept$' docker exec zoo1 coord get /before
says '^caught up$' docker exec zoo1 coord get /after

echo "== a gateway to them"
start gateway --network zoo_default coord http --hosts zoo1,zoo2,zoo3 --listen 0.0.0.0:4181
eventually has_health healthy gateway
runs_as gateway 2181
says '^kept$' docker exec zoo1 curl -fsS gateway:4181/v1/data/before
says valid_ms docker exec zoo1 curl -fsS -X PUT "gateway:4181/v1/locks/job?holder=$(mcookie)&ttl=1h"
exits 75 docker exec zoo1 coord lock /job --no-wait -- true
remove gateway

echo "== the steps for three servers whose anonymous volumes hold ZooKeeper's data"
docker exec zoo1 coord backup /tmp/file
exits 1 docker exec zoo1 coord export /tmp/file /tmp/old # ZooKeeper cannot keep the lock of /job
docker exec zoo1 sh -c 'coord export --accept-loss /tmp/file /tmp/old && chmod -R a+rX /tmp/old'
docker cp --quiet zoo1:/tmp/old .
compose down --volumes
compose create
mkdir -p empty/version-2
touch empty/version-2/log.1 # the import refuses a server that has no log at all
for name in zoo{1,2,3}; do
    docker cp --quiet old/version-2 $name:/data/
    docker cp --quiet empty/version-2 $name:/datalog/
done
compose up --detach
says $'^2\n2\n2$' docker wait zoo{1,2,3}
block moving-three &>steps.log &
eventually says '^caught up$' docker exec zoo2 coord get /after
compose down --volumes
wait $!
met "three servers by ZOO_ variables, ${#checks[@]} public health checks, a gateway"
