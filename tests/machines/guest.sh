# The steps that run in the guest. manual/ has the manual's commands and units.
address=10.0.2.15

unit_has() { says "^$3$" systemctl show --value --property "$2" "$1"; }
as_team() { . <(grep ^export manual/team); }
started() { timeout 600 systemctl start "$@"; }

versions() {
    coord --version
    uname -sr
    systemctl --version | grep -o '^systemd [0-9]*'
}

first_hour() {
    . manual/init >/dev/null
    (cd coord-ensemble/$address; . ~/manual/host)
    started coord
    (. manual/super)
    . manual/team
    systemctl reload coord
}

https() { curl -fsS --cacert coord-ensemble/http-authority.pem "https://$address:4181/v1/$1" "${@:2}"; }

gateway() {
    (cd coord-ensemble/$address; . ~/manual/gateway)
    eventually https health
    says valid_ms . manual/curl
    systemctl reload coord-http
    says valid_ms https "locks/shop/day?holder=$(openssl rand -hex 16)&ttl=24h" \
        -X PUT --user "shop:$(<shop.password)"
    unit_has coord-http NRestarts 0
    exits 1 runuser -u coord-http cat /etc/coord.pem
}

backups() {
    install -m 600 coord-ensemble/super.env /etc/coord-backup
    sed -i 's#^COORD_TLS_CA=.*#COORD_TLS_CA=/etc/coord-authority.pem#' /etc/coord-backup
    cp manual/coord-{backup,rehearsal}.* /etc/systemd/system/
    systemctl enable --now coord-backup
    eventually compgen -G '/var/lib/coord-backup/*.backup'
    started coord-rehearsal
}

# With `nofail` the boot does not wait for the disk, which appears when `after_reboot` labels it.
move_to_late_disk() {
    unit_has coord NRestarts 0
    systemctl stop coord
    unit_has coord Result success
    mount /dev/vdb /mnt
    cp -a /var/lib/coord/. /mnt
    umount /mnt
    find /var/lib/coord -mindepth 1 -delete
    mount /dev/vdb /var/lib/coord
    started coord
    echo 'LABEL=late /var/lib/coord ext4 nofail,x-systemd.device-timeout=0' >>/etc/fstab
}

after_reboot() {
    eventually unit_has multi-user.target ActiveState active
    unit_has coord ExecMainPID 0
    says '^$' ls -A /var/lib/coord
    e2label /dev/vdb late
    udevadm trigger /dev/vdb
    eventually unit_has coord ActiveState active
    as_team
    says '^world$' coord get /shop/hello
    exits 75 coord lock /shop/day --no-wait -- true
    eventually says valid_ms . manual/curl
    unit_has coord-http NRestarts 0
    eventually unit_has coord-backup ActiveState active
    says '^$' systemctl --failed --no-legend
}

# prepare_drive REPLICAS: only this drive outlasts a power cut, so it also keeps the configuration.
prepare_drive() {
    mkfs.ext4 -q -N 4096 /dev/vdb
    mount /dev/vdb /srv
    coord init --output /srv/files --data-dir /srv/data $(seq "$1" | sed "c $address") >/dev/null
    sed -i '1i election_ms = 5000' /srv/files/*/*.toml # one emulated core serves all
    umount /srv
}

serve_from_drive() {
    mount /dev/vdb /srv
    local file starts=()
    for file in /srv/files/*/*.toml; do
        systemd-run --quiet --service-type=notify -p TimeoutStartSec=600 coord serve "$file" &
        starts+=($!)
    done
    for start in "${starts[@]}"; do wait "$start"; done
}
