# shellcheck shell=bash disable=SC2154,SC2317
# The catalog sync.

# The indexes at which the sync's rows were last written.
indexes() { { get catalog/node-services/k8s-sync && get health/node/k8s-sync; } | jq '.. | .ModifyIndex? // empty' | sort; }

updates() { kubectl logs --namespace lictor --selector=app.kubernetes.io/component=sync --tail=-1 | grep -c 'up to date'; }

updated_since() { (($(updates) > $1)); }

has_two_syncs() { [[ $(kubectl get pods --namespace lictor --selector=app.kubernetes.io/component=sync -o name | wc -l) == 2 ]]; }

# ready POD True|False
ready() {
  kubectl patch pod --namespace shop "$1" --subresource=status \
    -p "{\"status\": {\"conditions\": [{\"type\": \"example.com/ready\", \"status\": \"$2\"}]}}" >/dev/null
}

# The Service shop/web, with two pods. Sets `first_pod` and `both_pods` to what it resolves to.
create_synced_service() {
  local pod
  kubectl create namespace shop
  kubectl create service clusterip web --namespace shop --tcp=80:8080
  for pod in web1 web2; do
    await "a pod" kubectl run $pod --namespace shop --image=registry.example.com/web:1.0 --labels=app=web \
      --overrides='{"spec": {"readinessGates": [{"conditionType": "example.com/ready"}]}}'
    ready $pod True
  done
  kubectl wait --namespace shop --for=condition=Ready pod/web{1,2} --timeout=2m
  first_pod=$(kubectl get pod --namespace shop web1 -o 'jsonpath={.status.podIP}')
  both_pods=$(kubectl get pods --namespace shop -o 'jsonpath={.items[*].status.podIP}' | xargs -n 1 | sort | xargs)
  await "CoreDNS has the pods" prints "^$both_pods$" resolve web-shop
  await "a client agent has them" prints "^$both_pods$" resolve web-shop "$(address lictor-client)"
}

change_pod() {
  local start status expected
  for status in False True; do
    start=${EPOCHREALTIME/./} expected=$first_pod
    [[ $status == False ]] || expected=$both_pods
    ready web2 $status
    for _ in {1..500}; do [[ $(resolve web-shop) != "$expected" ]] || break; sleep 0.02; done
    [[ $(resolve web-shop) == "$expected" ]] || fail "a pod's change is not in DNS"
    echo "ok: a pod's change is in DNS after $(((${EPOCHREALTIME/./} - start) / 1000)) ms"
  done
}

test_operations() {
  guide "Renew the certificate"
  await "the new certificate is served" sh -c 'openssl s_client -connect lictor.lictor.svc:8501 </dev/null | openssl x509 |
    cmp - secure/server1/certificate.pem'
  helm upgrade lictor dist/chart --namespace lictor --wait --reuse-values --set 'sync.namespaces={shop}' >/dev/null
  await "the sync has only a Role" prints '^no' kubectl auth can-i list services --as=system:serviceaccount:lictor:lictor-sync
  await "only the new pods run" has_two_syncs
  await "one is active" prints '"Session"' get kv/lictor-sync/k8s-sync
  change_pod
  await "no trouble" prints 'All is well' lictor troubles
}

test_second_sync() {
  kubectl create service nodeport db --namespace shop --tcp=5432
  kubectl set selector service db --namespace shop app=web
  await "a NodePort has its nodes" prints '^10.255.0' resolve db-shop
  page=reference/kubernetes.md guide "Without the chart"
  local sync=$!
  await "two nodes have one name" prints 'k8s-east.*k8s-sync' lictor catalog nodes -service=web-shop
  await "a refused Service is a trouble" prints 'shop/db: Permission denied' lictor troubles
  { kill -KILL $sync && wait $sync; } 2>/dev/null || true
  await "a dead sync is a trouble" prints 'sync stopped' lictor troubles
  lictor sync kubernetes -node-name=k8s-east -token-file=sync-token -critical-when-stopped >east.log 2>&1 &
  sync=$!
  await "it runs again" grep 'up to date' east.log
  kill $sync && wait $sync
  await "its instances turn critical if configured" prints 'kubernetes-sync' get health/state/critical
  guide Failures
  await "no trouble" prints 'All is well' lictor troubles
}

test_size() {
  jq -n '{apiVersion: "v1", kind: "List", items: [range(100) as $n | "large\(if $n < 50 then 0 else $n end)" as $name |
    (select($n >= 49) | {apiVersion: "v1", kind: "Service", metadata: {name: $name}, spec: {clusterIP: "None", ports: [{port: 80}]}}),
    {apiVersion: "discovery.k8s.io/v1", kind: "EndpointSlice", addressType: "IPv4", ports: [{port: 8080}],
     metadata: {name: "slice\($n)", labels: {"kubernetes.io/service-name": $name, "service.kubernetes.io/headless": ""}},
     endpoints: [range(100) | {addresses: ["10.246.\($n).\(.)"], nodeName: "node1", zone: "zone1",
       targetRef: {kind: "Pod", name: "\($name)-7d9c5b6f4d-\($n)x\(.)"}}]}]}' | kubectl create --namespace shop -f - >/dev/null
  # shellcheck disable=SC2329 # `await` calls it.
  has_all() { (($(indexes | wc -l) > 20000)); }
  await "10,000 endpoints" has_all
  change_pod
  indexes >before
  local count pid
  kubectl rollout restart --namespace lictor deployment/lictor-sync
  kubectl rollout status --namespace lictor deployment/lictor-sync >/dev/null
  await "only the new pods run" has_two_syncs
  await "a new sync is active" updated_since 0
  sleep 15
  lock_state() { get kv/lictor-sync/k8s-sync | jq 'del(.[].ModifyIndex)'; }
  lock_state >lock
  count=$(updates)
  stop_process api-server KILL
  start_api_server
  await "it has listed again" updated_since "$count"
  # While only the watch of nodes is down, the lock names the NodePort Service that depends on it.
  # shellcheck disable=SC2329 # `await` calls it.
  has_same_lock() { lock_state | cmp - lock; }
  await "it has kept its lock, and reports no new problem" has_same_lock
  get 'kv/lictor-sync/k8s-sync' >lock
  # Beyond the end of a watch, and the next read of the node.
  sleep 65
  { indexes | cmp - before && get 'kv/lictor-sync/k8s-sync' | cmp - lock; } || fail "a restarted or idle sync has written"
  echo "ok: a restarted or idle sync writes nothing"
  kubectl patch endpointslice --namespace shop slice7 --type=json -p '[{"op": "add", "path": "/endpoints/7/conditions/serving", "value": false}]'
  await "an endpoint of a large Service fails" prints large0 get health/state/critical
  [[ $(indexes | comm -23 - before | wc -l) == 1 ]] || fail "one change has written several rows"
  echo "ok: one change is one write"
  for pid in $(pgrep --full '^lictor sync kubernetes'); do grep VmHWM "/proc/$pid/status"; done
}
