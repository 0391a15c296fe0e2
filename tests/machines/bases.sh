# Builds, in the current folder, the part of a test system that does not depend on coord.
# usage: bash bases.sh guest|image|cluster|wine
set -euo pipefail
here=$(dirname "$(realpath "$0")")

debian() {
    unshare --mount mmdebstrap --quiet --variant=minbase --mode=root \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' "$@"
}

guest() {
    debian --include=linux-image-cloud-amd64,systemd-sysv,udev,dbus,e2fsprogs,openssh-server \
        --include=curl,openssl,procps,iproute2 bookworm root
    mv root/boot/vmlinuz-* kernel
    mv root/boot/initrd.img-* initrd
    ssh-keygen -q -t ed25519 -N '' -f key
    install -D -m 600 key.pub root/root/.ssh/authorized_keys
    echo guest >root/etc/hostname
    echo '127.0.0.1 localhost guest' >root/etc/hosts
    : >root/etc/resolv.conf
    echo '/dev/vda / ext4 defaults 0 1' >root/etc/fstab
    printf '[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\nLinkLocalAddressing=no\n' \
        >root/etc/systemd/network/qemu.network
    chroot root systemctl --quiet enable systemd-networkd
    chroot root systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service
}

with_python() {
    debian --customize-hook="sh '$here/add_python.sh' \"\$1\"" "$@"
}

# Debian 13 with conda-forge's Python stands in for python:3.15-slim, so no registry is needed.
stand_in() {
    with_python --include=ca-certificates "$@"
}

# The engines have no way out, so the packages that the Containerfile installs are fetched here.
image() {
    local packages
    packages=$(grep -oP 'apt-get install --yes --no-install-recommends \K[a-z0-9 -]+' "$here/../../docs/deployment/Containerfile" | xargs)
    mkdir packages
    stand_in \
        --customize-hook="chroot \"\$1\" sh -c 'apt-get clean && apt-get -qq update && apt-get -qq install --download-only --no-install-recommends $packages'" \
        --customize-hook='sync-out /var/cache/apt/archives packages' trixie python
    (cd packages && dpkg-scanpackages . >Packages)
    echo 'deb [trusted=yes] http://10.0.0.9:8000/packages ./' >python/etc/apt/sources.list
    find python/opt/python -name '*.pyc' -delete # the real image has no bytecode either
    tar --create --file python.tar --directory python . && rm -r python

    with_python --include=docker.io,docker-cli,docker-buildx,docker-compose,iptables,iproute2,procps \
        --include=podman,podman-compose,netavark,catatonit \
        --include=openssh-server,rclone,curl,openssl,git trixie host
    : >host/etc/resolv.conf
    echo '127.0.0.1 localhost' >host/etc/hosts
    chroot host useradd --uid 1001 --groups docker --create-home --shell /bin/bash --password '*' deploy
    ssh-keygen -q -t ed25519 -N '' -f key
    for home in root home/deploy; do install -D -m 644 key.pub host/$home/.ssh/authorized_keys; done
    install -m 600 -o 1001 key host/home/deploy/.ssh/id_ed25519
    echo "* $(cat host/etc/ssh/ssh_host_ed25519_key.pub)" >host/etc/ssh/ssh_known_hosts
}

# CoreDNS has a prefix of its own, so that its libraries do not limit the other programs' versions.
cluster() {
    conda() { micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$PWD/$1" "${@:2}"; }
    conda kubernetes kubernetes-server=1.34 kubernetes-client=1.34 etcd
    conda dns coredns
    conda prometheus prometheus # Debian's cannot discover pods
    stand_in trixie root.tar
}

wine() {
    export WINEPREFIX=$PWD/prefix WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml,winemenubuilder.exe=
    command wine wineboot --init
    command wine winecfg -v win10
    wineserver --wait
    micromamba create --quiet --yes --root-prefix "$PWD/mamba" --prefix "$WINEPREFIX/drive_c/python" \
        --platform win-64 --channel conda-forge python=3.15
    cd "$WINEPREFIX/drive_c/python"
    rm -rf lib       # micromamba's folder for Linux, which Wine would confuse with Lib
    rm DLLs/_wmi.pyd # crashes Wine 8, and is optional
}

"$1"
