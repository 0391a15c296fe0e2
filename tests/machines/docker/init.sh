# Process 1 of a host. When the engine is killed, all processes end as in a power cut.
set -e
cd /
umount --lazy /old
mount --make-rshared /
/usr/sbin/sshd
# By default the engine would give its containers a public name server.
dockerd --dns 172.17.0.1 --cgroup-parent coord-machines
