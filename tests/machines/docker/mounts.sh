# A single server with and without a TOML file: its data, its user, and slips in its mounts.
enter mounts
docker run --rm --user 1001 --volume "$PWD:/out" --entrypoint coord coord init --open --output /out/files 127.0.0.1 &>/dev/null
install -m 644 files/localhost/coord.toml .
export COORD_HOSTS=127.0.0.1
file=(--volume ./coord.toml:/etc/coord/coord.toml:ro)

refuses() { exits 2 docker run --rm "${@:2}" coord &>refusal && says "$1" cat refusal; }

# keeps_data WARNING OPTIONS...: the new image serves the data of a container of the release, with
# its volumes. The release then serves them again. Only the new image must say WARNING.
keeps_data() {
    start first --env COORD_HOSTS "${@:2}" release:0.16
    eventually has_health healthy first
    docker exec first coord put /old kept
    docker stop first
    start second --env COORD_HOSTS --volumes-from first coord
    eventually has_health healthy second
    says '^kept$' docker exec second coord get /old
    docker exec second coord put /new kept
    if [ "$1" ]; then says "$1" logs second; else exits 1 grep -E 'anonymous|is not' <(logs second); fi
    docker stop second
    docker start first
    eventually says '^kept$' docker exec first coord get /new
    remove second first
}

echo "== slips at a first start"
refuses '/etc/coord.toml is not read' --volume ./coord.toml:/etc/coord.toml
refuses '/etc/coord is empty' --volume ./misspelt:/etc/coord
refuses 'coord.toml: cannot be read' --volume ./misspelt.toml:/etc/coord/coord.toml
refuses '/var/lib/coord is not used' --volume unused:/var/lib/coord
refuses 'Permission denied' "${file[@]}" --volume ./not-mounted:/var/lib/coord
says '^0$' stat --format %u not-mounted

echo "== the release's containers and volumes"
keeps_data '' "${file[@]}" --volume own:/var/lib/coord
keeps_data '' --volume zoo:/data
keeps_data 'on an anonymous volume' "${file[@]}"
keeps_data '/var/lib/coord is not used' --volume unused:/var/lib/coord
keeps_data '/etc/coord.toml is not read' --volume ./coord.toml:/etc/coord.toml --volume other:/data
docker run --rm --volume dev:/var/lib/coord release:0.16 dev --data /var/lib/coord -- coord put /old kept
start dev --volume dev:/var/lib/coord coord dev --data /var/lib/coord
eventually has_health healthy dev
says '^kept$' docker exec dev coord get /old
remove dev
met "the release's data with and without a TOML file"

echo "== users, bytecode and the cost of a health check"
start own --env COORD_HOSTS "${file[@]}" --volume own:/var/lib/coord coord
start zoo --volume zoo:/data coord
check=$(docker inspect --format '{{join (slice .Config.Healthcheck.Test 1) " "}}' coord)
for name in own zoo; do
    eventually has_health healthy $name
    docker exec $name ./bin/zkServer.sh status
    pair="time $check >/dev/null; time python -c 'import urllib.request'"
    docker exec $name bash -ec "TIMEFORMAT='%3U %3S'; for _ in {1..9}; do $pair; done" 2>times
    shares=($(paste - - <times | awk '{ print int(100 * ($1 + $2) / ($3 + $4)) }' | sort -n))
    met "a health check of '$name' takes ${shares[4]}% of the processor time of importing urllib"
    ((shares[4] <= 350)) # a check that imports Trio takes over 400%
done
runs_as own 2181
runs_as zoo 1000
docker exec own /docker-entrypoint.sh lock /job -- coord put /own file
docker run --rm --env PYTHONVERBOSE=1 coord init --help &>imports
exits 1 grep '^# code object from /.*\.py$' imports
remove own zoo
