#!/bin/sh
# Boots a host of `real_hosts.py`, as process 1 of new namespaces. Usage: boot.sh ROOT NUMBER
set -e
test $$ = 1
echo unshared
read -r _ # the test has added eth0
ip link set lo up
ip address add "10.0.0.$2/24" dev eth0
ip link set eth0 up
echo "host$2" >"$1/etc/hostname"
printf '127.0.0.1 localhost\n127.0.1.1 host%s\n' "$2" >"$1/etc/hosts"

# Nothing is mounted below ROOT itself, which the test deletes.
mount --bind "$1" /mnt
cd /mnt
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sys sys
mount -t cgroup2 none sys/fs/cgroup
mount -t tmpfs -o mode=755 dev dev
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
cd /
umount -l /mnt
mount --make-rshared /
exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog,-audit_control \
    env -i container=other /lib/systemd/systemd </dev/null >/dev/null 2>&1
