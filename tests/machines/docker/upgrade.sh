# Hosts with the last release's image and compose.yaml follow today's docs/operating/compose.md.
enter upgrade
source /check/ensemble.sh

echo "== install with 0.17"
use release:0.17
docker tag coord localhost/coord:NEW
load localhost/coord:{TAG,NEW}
source <(text operating-install | sed 's/^coord init/& --secure/') # not yet the default
says 'driver: local' at 10.0.0.1 'cat compose.yaml'
start_worker

echo "== an upgrade that keeps 0.17's compose.yaml"
upgrade
still_holds "an upgrade of 0.17's compose.yaml"
restore "with 0.17's compose.yaml"
uninstall
