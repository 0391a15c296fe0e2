# Gives a Debian system the Python that coord needs, as "Install" in the manual does, and puts it
# ahead of Debian's own on PATH.
# usage: sh add_python.sh ROOT
set -eu
micromamba create --quiet --yes --always-copy --override-channels --channel conda-forge \
    --prefix "$(realpath "$1")/opt/python" --relocate-prefix /opt/python python=3.15 pip
for program in python python3 pip; do
    ln -s "/opt/python/bin/$program" "$1/usr/local/bin/"
done
