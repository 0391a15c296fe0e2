# Runs at the desk, as an ordinary user who may use Docker, and log in to all hosts.
source /check/prelude.sh
index=http://10.0.0.9:8000
export PIP_NO_INDEX=1 PIP_FIND_LINKS=$index/wheels/ PIP_TRUSTED_HOST=10.0.0.9

# block NAME: runs a block of the manual in this shell. text NAME prints it.
block() { echo $1 >>/check/used; source /check/blocks/$1; }
text() { echo $1 >>/check/used; cat /check/blocks/$1; }
met() { echo "$*" | tee -a /check/met; }
enter() { mkdir -p ~/$1 && cd ~/$1; }
logs() { docker logs "$@" 2>&1; }
remove() { docker rm --force --volumes "$@" >/dev/null; }
has_health() { says "^$1$" docker inspect --format '{{.State.Health.Status}}' $2; }

# start NAME WORDS...: `docker run` in the background, with a more frequent health check.
start() { docker run --detach --pull never --health-interval 2s --name "$@" >/dev/null; }

# runs_as NAME USER: process 1 of the container is that user's, and has no capabilities.
runs_as() { says "Uid:(.$2){4}.*CapEff:.0{16}" docker exec $1 cat /proc/1/status; }

# import_python VARIABLE...: makes the stand-in for Python's image, with these variables for pip.
import_python() {
    docker import --change "ENV PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/opt/python/bin LANG=C.UTF-8" \
        --change "ENV $(env | grep ^PIP_ | xargs) $*" /base/python.tar python:3.15-slim
    docker tag python:3.15-slim python:3.13-slim # for the releases
}

# The releases only leave data and files behind, so they need no compiling.
build_releases() {
    local version kept
    for version in $(ls /check/releases); do
        kept=/base/images/release-$version.tar
        if [ -e $kept ]; then
            docker load --quiet --input $kept
        else
            import_python COORD_PURE=1
            cd /check/releases/$version
            docker build --quiet --file docs/deployment/Containerfile --tag release:$version .
            docker save --output $kept release:$version
        fi
    done
}

build_images() {
    ln -s /base/packages /check/packages
    python3 -m http.server --directory /check --bind 10.0.0.9 8000 &>/dev/null &
    build_releases
    import_python COORD_PURE=$COORD_PURE
    cd /check/clone
    block guide-build
    met "$(docker --version | cut -d, -f1) with Compose $(docker compose version --short)"
    met "$(docker run --rm coord --version)"
}

# The project of the programmers' page. The operator's part uses its worker, too.
make_project() {
    ssh root@10.0.0.9 install --directory --owner deploy /path/to/your/project
    cd /check/clone
    block guide-wheel
    cd /path/to/your/project
    cp /check/worker.py .
    text guide-dockerfile >Dockerfile
}

build_images
make_project
parts=$(cat /check/parts)
for part in ${parts:-programmer mounts zookeepers_place operator upgrade podman}; do
    began=$SECONDS
    (source /check/$part.sh)
    echo "== $part took $((SECONDS - began)) s"
done
