#!/usr/bin/env bash
# Owns one disk of stalling_disks.py, which runs it in a mount namespace of its own.
#
# It prints its pid once the disk is mounted. It then reads the name of a layer, freezes that layer,
# and thaws it at the next line. It also thaws when its input ends, because the test was killed.
set -eu
trap '' HUP INT PIPE TERM
longest_stall_s=600 # for a test that hangs

mount -t tmpfs coord-test /mnt
cd /mnt
mkdir device fsfreeze
truncate --size 5G image
mkfs.ext4 -q -O ^has_journal image
mount -o loop image device
truncate --size 4G device/image
mkfs.ext4 -q device/image
mount -o loop device/image fsfreeze
echo $$

while read -r layer && [[ $layer = device || $layer = fsfreeze ]]; do
    fsfreeze --freeze "$layer"
    { echo stalled && read -r -t $longest_stall_s; } || true
    fsfreeze --unfreeze "$layer"
    echo thawed
done
