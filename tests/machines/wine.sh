# Runs the clients under Wine, against replicas on Linux.
export WINEPREFIX=${PWD%/*}/prefix WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml,winemenubuilder.exe=
export WINEPATH='C:\venv\Scripts;C:\python;C:\python\Library\bin'
export COORD_SCRATCH_DATA=1 LC_ALL=C.UTF-8
unset PYTHONDONTWRITEBYTECODE
ip link set lo up

linux() { "$LINUX_PYTHON" -m coord "$@"; }
# Under Wine 8, Python starts only if its output is a pipe or a terminal.
windows() { timeout 600 wine "$@" 2> >(cat >&2) | cat; }
coord() { echo "== coord $*" >&2 && windows coord "$@" && echo "$*" >>passed; }

wineserver --persistent
wine wineboot
rm -rf "$WINEPREFIX/drive_c/venv"
windows python -m venv 'C:\venv'
windows pip --isolated --quiet install --no-compile --no-index --find-links wheels 'coord[server]'
# Wine 8 lacks the call by which Trio looks for network filters.
sed -i 's/\(which=WSAIoctls\).SIO_BSP_HANDLE_SELECT/\1.SIO_BASE_HANDLE/' \
    "$WINEPREFIX/drive_c/venv/Lib/site-packages/trio/_core/_io_windows.py"
{ coord --version; wine --version | cut -d ' ' -f 1; } >met

linux dev --data data --super-password secret >dev.log &
eventually grep 'Serving on' dev.log
mask_tokens() { sed -E 's/token [0-9]+/token N/'; }
for program in readme_*.py; do
    windows python $program | tr -d '\r' | mask_tokens | diff - <(mask_tokens <$program.output)
done
exits 2 coord dev

# Data
coord put /app/größe '*'
says '^\*$' linux get /app/größe
printf 'a\r\nb\n\x1a\xff' >bytes
cat bytes | coord put /bytes
coord get /bytes | cmp - bytes
says bytes coord ls /
says '^\*' coord shell -- get /app/größe
says '^\*' coord watch --once /app/größe -- python -c 'print(input())'
coord rm /bytes
exits 1 coord get /bytes
coord config fetch --yes folder /app
cp bytes folder/new
exits 1 coord config diff folder /app
coord config apply --yes folder /app
linux get /app/new | cmp - bytes
coord config diff folder /app
coord config status /app

# Locks. The holder's job has a child, which listens as long as it lives.
says '^[0-9]+' coord lock /job -- cmd /c 'echo %COORD_LOCK_TOKEN%'
says '^[0-9]+' coord elect /web -- cmd /c 'echo %COORD_TERM_TOKEN%'
exits 7 coord lock /job -- cmd /c 'exit 7'
exits 69 coord lock /job --data stuck -- cmd /c 'python -m http.server -b 127.0.0.1 9000' &
holder=$!
eventually says :9000 ss -Hltn
says 'holds.*stuck' coord locks
exits 75 coord lock /job --no-wait -- cmd /c exit
coord unlock --yes /job
wait $holder
says '^$' ss -Hltn 'sport = 9000'

# The gateway, which ends with this script
coord http &
eventually curl -f --noproxy '*' 127.0.0.1:4181/v1/health
says valid_ms curl -fsS --noproxy '*' -X PUT "127.0.0.1:4181/v1/locks/job?holder=$(mcookie)&ttl=1h"
echo http >>passed

# Quorums
printf 'registers.R0 = "A A"\nquorums.R0 = "0*1"\n' >registers.toml
coord quorum explain registers.toml
coord quorum check majority
coord quorum plan --replicas 3
coord quorum whatif majority --down 1
coord quorum migrate majority 'simple L=3 R=2' --replicas 3

# Members
export COORD_AUTH=digest:super:secret
for id in 4 5; do
    printf '%s\n' "id = $id" "data_dir = '$PWD/$id'" "join = '127.0.0.1:2181'" \
        "replicas = [{id = $id, peer = '127.0.0.1:300$id', client = '127.0.0.1:218$id'}]" >$id.toml
    linux serve $id.toml 2>$id.log &
    eventually says :300$id ss -Hltn
done
coord member add 4 127.0.0.1:3004 127.0.0.1:2184
coord member replace 4 5 127.0.0.1:3005 127.0.0.1:2185
coord member role 5 observer
says observer coord member list
coord member move --no-check 5 127.0.0.1:3006 127.0.0.1:2186
coord member remove 5
exits 1 coord member readmit 3 2>&1 | grep 'needs no readmission'
echo 'member readmit' >>passed # only its refusal, because no disk is lost
coord leader move 3
coord quorum set 'simple L=3 R=2'
says 'L=3 R=2' coord status

# Users, over TLS
linux init --secure --data-dir "$PWD/secure" 127.0.0.1:2281 >/dev/null
linux serve coord-ensemble/*/coord.toml 2>secure.log &
set -a; . coord-ensemble/super.env; set +a
eventually linux status
says closed coord settings
echo 'the first password' | coord user add shop --password-stdin
echo 'the second password' | coord user passwd shop --password-stdin
coord user grant shop --write /shop
COORD_AUTH='digest:shop:the second password' coord put /shop/hello world
coord user revoke shop --write /shop
COORD_AUTH='digest:shop:the second password' exits 1 coord put /shop/hello again
says shop coord user list
coord user remove shop
