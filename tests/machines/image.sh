# Runs the image. buildah only does a chroot, so this script sets up the network of each container.
mount -t tmpfs private /run
ip link add switch up type bridge
declare -A engines

configured() { buildah inspect --type image --format "{{range .Docker.Config.$1}}{{.}} {{end}}" coord; }
entrypoint=$(configured Entrypoint) command=$(configured Cmd) health=$(configured Healthcheck.Test)

# create N VARIABLE=VALUE...: the container zooN, at 10.0.0.N.
create() {
    local name=zoo$1 variable
    buildah from --pull-never --name $name --add-host={zoo1:10.0.0.1,zoo2:10.0.0.2,zoo3:10.0.0.3} coord
    for variable in "${@:2}"; do buildah config --env "$variable" $name; done
    ip netns add $name
    ip link add $name up master switch type veth peer name eth0 netns $name
    ip -n $name address add 10.0.0.$1/24 dev eth0
    ip -n $name link set eth0 up
    ip -n $name link set lo up
}

inside() { nsenter --net=/run/netns/$1 buildah run $1 -- "${@:2}"; }
healthy() { inside $1 ${health#CMD }; }
listener() { ss --net $1 -Hltnp | grep -oP 'pid=\K\d+' | sort -u; }
runs_as() { says "Uid:(.$2){4}.*CapEff:.0{16}" cat /proc/$(listener $1)/status; }

start() {
    inside $1 $entrypoint ${2:-$command} &
    engines[$1]=$!
}

stop() {
    kill -TERM $(listener $1)
    wait ${engines[$1]}
}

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
for id in 1 2 3; do
    create $id ZOO_MY_ID=$id ZOO_TICK_TIME=3000 ZOO_4LW_COMMANDS_WHITELIST=ruok,srvr,conf \
        ZOO_CFG_EXTRA=maxSessionTimeout=77000 COORD_HOSTS=zoo$id:2181 \
        'ZOO_SERVERS=server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181'
done
for name in zoo{1,2,3}; do start $name; done
for name in zoo{1,2,3}; do eventually healthy $name; done
runs_as zoo1 1000
says 'tickTime=3000.*maxSessionTimeout=77000' inside zoo1 sh -c 'echo conf | nc zoo2 2181'
for check in "${checks[@]}"; do inside zoo1 sh -c "$check"; done
inside zoo1 coord put /before kept

echo "== one stops, and then all"
stop zoo1
exits 1 healthy zoo1
for check in "${checks[@]}"; do inside zoo1 sh -c "! $check"; done
inside zoo2 coord put /after 'caught up'
stop zoo2
eventually exits 1 healthy zoo3
stop zoo3
for name in zoo{1,2,3}; do start $name; done
eventually healthy zoo1
says '^kept$' inside zoo1 coord get /before
says '^caught up$' inside zoo1 coord get /after
for name in zoo{1,2,3}; do eventually healthy $name; done
for name in zoo{1,2,3}; do stop $name; done

echo "== one server with a coord.toml"
create 4 COORD_HOSTS=10.0.0.4:2181
inside zoo4 $entrypoint init --output /tmp/files 10.0.0.4 >/dev/null
inside zoo4 install -D -m 640 /tmp/files/10.0.0.4/coord.toml /etc/coord/coord.toml
start zoo4
eventually healthy zoo4
runs_as zoo4 2181
inside zoo4 ./bin/zkServer.sh status
inside zoo4 $entrypoint lock /job -- coord put /own file

echo "== a gateway to it"
create 5
start zoo5 'http --hosts 10.0.0.4:2181 --listen 0.0.0.0:4181'
eventually inside zoo5 curl -f localhost:4181/v1/health
runs_as zoo5 2181
says '^file$' inside zoo4 curl -fsS 10.0.0.5:4181/v1/data/own
says valid_ms inside zoo4 curl -fsS -X PUT "10.0.0.5:4181/v1/locks/job?holder=$(mcookie)&ttl=1h"
exits 75 inside zoo4 coord lock /job --no-wait -- true
stop zoo5
stop zoo4

inside zoo4 $entrypoint --version >met
echo "three servers by ZOO_ variables, ${#checks[@]} public health checks, a coord.toml, a gateway" >>met
