# shellcheck shell=bash disable=SC2154
# The servers under partitions, rollouts, scaling and recovery.

voters() { get operator/autopilot/health | jq -e ".Healthy and ([.Servers[] | select(.Voter)] | length) == $1"; }

expects() { [[ $(lictor members -detailed -status=alive | grep -c "expect=$1") == "$1" ]]; }

# while_writing WHAT COMMAND...: fails if no write through the Service succeeds for more than 5 s meanwhile.
while_writing() {
  local writer longest
  rm -f written
  {
    echo "$EPOCHREALTIME"
    until [[ -e written ]]; do
      ! get kv/probe -X PUT --max-time 1 -o /dev/null 2>/dev/null || echo "$EPOCHREALTIME"
      sleep 0.1
    done
    echo "$EPOCHREALTIME"
  } >writes &
  writer=$!
  "${@:2}"
  touch written
  wait $writer
  longest=$(awk 'NR > 1 && $1 - last > gap { gap = $1 - last } { last = $1 } END { printf "%d", gap * 1000 }' writes)
  ((longest <= 5000)) || fail "$1: no write has succeeded for $longest ms"
  echo "ok: $1, with at most $longest ms between two writes"
}

# block_api_server NUMBER...: the hooks of these servers cannot learn that they are scaled away.
block_api_server() {
  local number
  nft 'add table ip hooks; add chain ip hooks input { type filter hook input priority 0; }'
  for number; do
    nft add rule ip hooks input ip saddr "$(kubectl get pod --namespace lictor "lictor-server-$number" -o 'jsonpath={.status.podIP}')" \
      tcp dport 6443 reject
  done
}

scale() {
  uids() { kubectl get pods --namespace lictor lictor-server-{0,1,2} -o 'jsonpath={..metadata.uid}'; }
  local before
  before=$(uids)
  for hook in works fails works; do
    guide "Scale the servers"
    await "five voters" voters 5
    await "all servers expect five" expects 5
    [[ $hook == works ]] || block_api_server 3 4
    helm upgrade lictor dist/chart --namespace lictor --wait --reuse-values --set server.replicas=3 >/dev/null
    await "three voters" voters 3
    if [[ $hook == fails ]]; then
      nft delete table ip hooks
      for number in 3 4; do lictor force-leave "lictor-server-$number"; done
    fi
    await "two servers have left" prints 'server-3.*server-4' lictor members -status=left
    kubectl wait --namespace lictor --for=delete pod/lictor-server-{3,4} --timeout=1m >/dev/null
  done
  [[ $(uids) == "$before" ]] || fail "scaling has restarted a server"
  await "no trouble" prints 'All is well' lictor troubles
}

# cut_off NUMBER...: these servers cannot reach the others. Their clients still reach them.
cut_off() {
  local servers number
  read -ra servers <<<"$(kubectl get pods --namespace lictor lictor-server-{0,1,2} -o 'jsonpath={.items[*].status.podIP}')"
  local all="{ ${servers[0]}, ${servers[1]}, ${servers[2]} }"
  nft add table ip cut
  nft 'add chain ip cut links { type filter hook forward priority 0; }'
  for number; do
    nft add rule ip cut links ip saddr "${servers[number]}" ip daddr "$all" drop
    nft add rule ip cut links ip daddr "${servers[number]}" ip saddr "$all" drop
  done
}

reconnect() {
  nft delete table ip cut
  await "all servers are ready" kubectl wait --namespace lictor --for=condition=Ready pod/lictor-server-{0,1,2}
  await "three voters" voters 3
}

# The release was installed with `readyWithoutQuorum`, as for a Corefile that has only the address of lictor-dns.
test_kept_dns() {
  cut_off 0 1
  await "the quorum is lost" prints 'error: 503' get 'agent/ready?quorum'
  for _ in {1..30}; do
    [[ $(resolve web-shop "$DNS_IP") == "$both_pods" ]] || fail "lictor-dns needs a quorum after the upgrade"
    sleep 0.5
  done
  echo "ok: lictor-dns still answers without a quorum"
  reconnect
  page=reference/kubernetes.md while_calling "a change of the servers' probe" guide Readiness
  await "three voters" voters 3
}

# Each server in turn, so that the leader and the servers of CoreDNS's and the sync's connections are among them.
test_partition() {
  local number end
  for number in 0 1 2; do
    await "both pods are in DNS" prints "^$both_pods$" resolve web-shop
    cut_off $number
    end=$((SECONDS + 15))
    ready web2 False
    while ((SECONDS < end)); do resolve web-shop >/dev/null; sleep 0.2; done
    for _ in {1..30}; do [[ $(resolve web-shop) == "$first_pod" ]] || fail "a stale answer 15 s after the cut"; done
    echo "ok: 30 current answers, 15 s after server $number was cut off"
    reconnect
    ready web2 True
  done
}

test_lost_quorum() {
  await "both pods are in DNS" prints "^$both_pods$" resolve web-shop
  cut_off 0 1
  await "no server is ready" kubectl wait --namespace lictor --for=condition=Ready=false pod/lictor-server-{0,1,2}
  for _ in {1..30}; do
    [[ $(resolve web-shop) == "$both_pods" ]] || fail "DNS needs a quorum"
    sleep 0.2
  done
  echo "ok: DNS answers without a quorum"
  sleep 30
  expect "the applications stay ready" kubectl wait --for=condition=Ready pods --all --timeout=0
  reconnect
  ready web2 False
  await "the sync goes on" prints "^$first_pod$" resolve web-shop
  ready web2 True
}

test_rollout() {
  local client queries
  client=$(address lictor-client)
  while [[ ! -e rolled-out ]]; do
    for server in $host "$client"; do resolve web-shop "$server" || true; done
    sleep 0.05
  done >answers &
  queries=$!
  guide "Upgrade and restart"
  kubectl rollout restart --namespace lictor daemonset/lictor-client
  kubectl rollout status --namespace lictor daemonset/lictor-client >/dev/null
  touch rolled-out
  wait $queries
  if grep -vx "$both_pods" answers; then fail "DNS queries have failed in the rollout"; fi
  echo "ok: all $(wc -l <answers) DNS queries were answered"
  change_pod
  kubectl delete pods --namespace lictor --selector=app.kubernetes.io/component=server --force 2>/dev/null
  await "all servers return at new addresses" kubectl wait --namespace lictor --for=condition=Ready pod/lictor-server-{0,1,2}
  await "three voters" voters 3
  ready web2 False
  await "the sync and the client agents follow" prints "^$first_pod$" resolve web-shop "$client"
  ready web2 True
}

delete_each_server() {
  local number
  for number in 0 1 2; do
    kubectl delete pod --namespace lictor "lictor-server-$number"
    await "it is back" kubectl wait --namespace lictor --for=condition=Ready "pod/lictor-server-$number"
    await "three voters" voters 3
  done
}

test_rollback() {
  helm upgrade lictor dist/chart --namespace lictor --reuse-values --set server.config.no_such_key=1 >/dev/null
  await "one server fails" prints no_such_key kubectl logs --namespace lictor lictor-server-2
  block kubernetes.md "Upgrade and restart" >restart.sh
  if timeout 10 bash restart.sh >>guide.log; then fail "a restart has not waited for the failed server"; fi
  expect "the others stay" kubectl wait --namespace lictor --for=condition=Ready pod/lictor-server-{0,1} --timeout=0
  helm rollback --namespace lictor lictor --wait >/dev/null
  await "three voters" voters 3
}

test_gossip_key() {
  local key
  delete_client() {
    kubectl delete pods --namespace lictor --selector=app.kubernetes.io/component=client --field-selector=spec.nodeName=node3
  }
  lictor keyring -rotate
  key=$(get operator/keyring | jq -r '.[0].PrimaryKeys | keys[0]')
  delete_client
  expect "renew names the next step" prints "delete the client agents' pods" lictor secure renew -gossip-key="$key"
  kubectl apply --server-side --namespace lictor -f secure/secret.json
  delete_client
  await "a new client agent has the rotated key" prints '^3$' members lictor-client
}

test_new_volume() {
  guide "Replace a server's volume"
  await "three voters" voters 3
}

test_recovery() {
  lictor kv put saved yes
  kill -STOP "$(pgrep --newest --full '^lictor agent -node=lictor-server-1 ')" "$(pgrep --newest --full '^lictor agent -node=lictor-server-2 ')"
  await "no server is ready" kubectl wait --namespace lictor --for=condition=Ready=false pod/lictor-server-0
  kubectl port-forward --namespace lictor pod/lictor-server-0 8501 >port-forward.log 2>&1 &
  await "port-forward works without a quorum" curl -fk https://localhost:8501/v1/agent/ready
  local -x CONSUL_HTTP_ADDR=https://localhost:8501
  # It refuses until gossip has lost the others.
  await "the survivor asks for a confirmation" prints 'lictor operator raft recover -confirm=[0-9a-f]+' \
    bash -c "$(block kubernetes.md "Recover from a lost majority")"
  bash -ec "${BASH_REMATCH[0]}"
  CONSUL_HTTP_ADDR=https://lictor.lictor.svc:8501
  block kubernetes.md "Replace a server's volume" | sed 's/server-1/server-{1,2}/g' | bash -e >>guide.log
  await "three voters after a lost majority" voters 3

  guide "Fetch backups"
  cp survivor.snap backup.snap
  guide "Rebuild the cluster"
  await "the new cluster is empty" prints 'No key exists' lictor kv get saved
  guide "Rebuild the cluster" 2
  await "the data is back" prints '^yes$' lictor kv get saved
  await "the applications are back" are_registered
  await "no trouble" prints 'All is well' lictor troubles
}
