# Builds, in the current folder, the part of a test system that does not depend on coord.
# usage: bash bases.sh guest|image|cluster|wine
set -euo pipefail

debian() {
    unshare --mount mmdebstrap --quiet --variant=minbase --mode=root \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' "$@"
}

guest() {
    debian --include=linux-image-cloud-amd64,systemd-sysv,udev,dbus,e2fsprogs,openssh-server \
        --include=python3-venv,curl,procps,iproute2 bookworm root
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

# Debian 13 with its own Python 3.13 stands in for python:3.13-slim, so no registry is needed.
image() {
    debian --include=python3-venv,python-is-python3,ca-certificates trixie root.tar
}

# CoreDNS has a prefix of its own, so that its libraries do not limit the other programs' versions.
cluster() {
    conda() { micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$PWD/$1" "${@:2}"; }
    conda kubernetes kubernetes-server=1.34 kubernetes-client=1.34 etcd
    conda dns coredns
    conda prometheus prometheus # Debian's cannot discover pods
    image
}

wine() {
    export WINEPREFIX=$PWD/prefix WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml,winemenubuilder.exe=
    command wine wineboot --init
    command wine winecfg -v win10
    wineserver --wait
    micromamba create --quiet --yes --root-prefix "$PWD/mamba" --prefix "$WINEPREFIX/drive_c/python" \
        --platform win-64 --channel conda-forge python=3.12
    cd "$WINEPREFIX/drive_c/python"
    rm -rf lib       # micromamba's folder for Linux, which Wine would confuse with Lib
    rm DLLs/_wmi.pyd # crashes Wine 8, and is optional
}

"$1"
