#!/usr/bin/env bash
# Starts three nodes in network namespaces with one floating address in NAT mode, and a client that downloads through it. Needs root,
# ip and python3. Nothing is connected to this machine's network, and Ctrl-C removes everything. GUIDEWAY names a binary to use instead
# of building one, with `topology` from chaos-tests/netns beside it.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $EUID -ne 0 ]]; then
  echo "make demo-lab needs root, to make network namespaces; make demo does not" >&2
  exit 1
fi
for program in ip python3; do
  command -v "$program" >/dev/null || { echo "make demo-lab needs $program: apt-get install iproute2 python3" >&2 && exit 1; }
done
if [[ -z ${GUIDEWAY:-} ]]; then
  scripts/demo-build.sh
  cargo build --locked --quiet --package guideway-netns --bin topology
  GUIDEWAY=${CARGO_TARGET_DIR:-target}/debug/guideway
fi
guideway=$(realpath "$GUIDEWAY")
folder=$(mktemp -d)
address=192.0.2.100

# It removes the namespaces and their processes when its input ends, and so must outlive a Ctrl-C.
coproc topology { trap '' INT TERM && exec "$(dirname "$guideway")/topology" port-{1=192.0.2.1,2=192.0.2.2,3=192.0.2.3,client=192.0.2.10}/24; }
builder=$!
builder_input=${topology[1]}
declare -A netns
read -r 'netns[switch]' 'netns[1]' 'netns[2]' 'netns[3]' 'netns[client]' <&"${topology[0]}"

remove() {
  trap '' INT TERM
  exec {builder_input}>&-
  wait "$builder"
  rm -rf "$folder"
}
trap remove EXIT
trap 'exit 0' INT TERM

# on BOX COMMAND...: runs guideway with the configuration of that box.
on() {
  ip netns exec "${netns[$1]}" "$guideway" "${@:2}" --config "$folder/$1.toml"
}

# Repeats a command for up to a minute.
retry() {
  local deadline=$((SECONDS + 60))
  until "$@" 2>"$folder/error"; do
    ((SECONDS < deadline)) || { cat "$folder/error" "$folder"/*.log >&2 && exit 1; }
    sleep 0.2
  done
}

is_ready() {
  on 1 address list >"$folder/addresses" && grep -q "^$address .* box-" "$folder/addresses" && ! grep -q =False "$folder/addresses"
}

ip netns exec "${netns[client]}" python3 scripts/demo_lab.py serve 192.0.2.10 8080 &
disown
for box in 1 2 3; do
  printf '%s\n' "name = \"box-$box\"" "data_dir = \"$folder/$box\"" "peer.listen = \"192.0.2.$box:7444\"" \
    "api.listen = \"192.0.2.$box:7443\"" 'access_log.to = "off"' 'forwarding.max_flows = 16384' >"$folder/$box.toml"
  if ((box == 1)); then
    on 1 init >/dev/null
  else
    on "$box" join --token "$(retry on 1 invite | tail -n 1)" >/dev/null
  fi
  on "$box" run >"$folder/$box.log" 2>&1 &
  disown
done

cat >"$folder/objects.yaml" <<END
apiVersion: guideway.dev/v1alpha1
kind: IPAddressPool
metadata: {name: lab}
spec: {addresses: [$address]}
---
apiVersion: guideway.dev/v1alpha1
kind: IPAddressPool
metadata: {name: sources}
spec: {addresses: [192.0.2.111-192.0.2.113], purpose: Source}
---
apiVersion: guideway.dev/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: hello}
spec:
  targetRefs: [{group: "", kind: Service, name: hello}]
  forwarding: {mode: NAT}
---
apiVersion: v1
kind: Service
metadata: {name: hello}
spec: {type: LoadBalancer, ports: [{name: node, port: 80}, {name: download, port: 81}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hello, labels: {kubernetes.io/service-name: hello}}
addressType: IPv4
ports: [{name: node, port: 8080}, {name: download, port: 8081}]
endpoints: [{addresses: [192.0.2.10]}]
END
retry on 1 apply -f "$folder/objects.yaml" >/dev/null
retry is_ready
owner=$(grep "^$address " "$folder/addresses" | grep -o 'box-[123]' | head -n 1)
owner=${owner#box-}
other=$((owner % 3 + 1))

cat "$folder/addresses" - <<END

In another terminal, as root:
  Cut the power of box-$owner:
    ip -n ${netns[switch]} link set port-$owner down; ip netns pids ${netns[$owner]} | xargs kill -9
  Switch it on again:
    ip -n ${netns[switch]} link set port-$owner up; ip netns exec ${netns[$owner]} $guideway run --config $folder/$owner.toml
  Look at the cluster:
    ip netns exec ${netns[$other]} $guideway status --config $folder/$other.toml

A client connects to $address:80 twenty times a second, and downloads from port 81 over one connection.
Ctrl-C removes the lab.
END
ip netns exec "${netns[client]}" python3 scripts/demo_lab.py watch "$address" 80 &
wait $!
