# shellcheck shell=bash disable=SC2154
# What the chart renders, and what its upgrades keep. No pod runs here.

# readiness_after PATH HELM_ARGUMENT...: the servers' probe has this path after the command. Their pods do not run.
readiness_after() {
  local path
  helm --namespace upgrades "${@:2}" --no-hooks >/dev/null
  path=$(kubectl get statefulset --namespace upgrades lictor-server -o 'jsonpath={..readinessProbe.httpGet.path}')
  expect "$1 after helm ${*:2}" test "$path" = "/v1/agent/$1"
}

# test_kept_readiness CHART: upgrades from this chart.
test_kept_readiness() {
  # The volumes are for the servers that run.
  local no_volumes=--set=server.storageClass=none values
  local upgrade=(upgrade lictor "$ci/../dist/chart" "$no_volumes")
  readiness_after 'ready?quorum' install lictor "$1" --create-namespace $no_volumes
  for values in --reuse-values --reset-values; do
    readiness_after 'ready?quorum' "${upgrade[@]}" $values
    readiness_after 'ready?quorum' "${upgrade[@]}" $values
    readiness_after 'ready?quorum' rollback lictor 1
  done
  # As when its volumes are enlarged.
  kubectl delete statefulset --namespace upgrades lictor-server >/dev/null
  readiness_after 'ready?quorum' "${upgrade[@]}"
  readiness_after 'ready?quorum' "${upgrade[@]}" --set server.readyWithoutQuorum=false
  readiness_after 'ready?quorum' "${upgrade[@]}"
  readiness_after ready "${upgrade[@]}" --set server.readyWithoutQuorum=true
  readiness_after ready "${upgrade[@]}"
  helm uninstall --namespace upgrades lictor >/dev/null
}

test_chart_upgrades() {
  git -C "$ci/.." archive --prefix=released-chart/ "$released_commit:dist/chart" | tar -xm
  test_kept_readiness ./released-chart
  test_kept_readiness "$ci/../dist/chart"
  expect "a template needs a quorum" prints 'ready\?quorum"' helm template "$ci/../dist/chart"
  expect "unless the value is set" prints 'agent/ready"' helm template "$ci/../dist/chart" --set server.readyWithoutQuorum=true
}

# ports SERVICE HELM_ARGUMENT...
ports() {
  helm template lictor "$ci/../dist/chart" "${@:2}" | kubectl create --dry-run=client -o json -f - |
    jq -rs --arg name "$1" '[.[] | select(.kind == "Service" and .metadata.name == $name) | .spec.ports[].port] | join(" ")'
}

test_services() {
  local value
  expect "a ClusterIP has the server port" prints 8300 ports lictor
  for value in type=LoadBalancer type=NodePort 'externalIPs={10.0.0.1}' serverPort=false; do
    expect "api.$value does not publish it" prints '^8501 8503$' ports lictor --set "api.$value"
  done
  expect "Helm warns of that" prints 'WARNING.*api.serverPort' helm install lictor "$ci/../dist/chart" --dry-run=client --set api.type=NodePort
  expect "unless the value is set" prints 8300 ports lictor --set api.type=NodePort,api.serverPort=true,api.nodePorts.server=30300
  expect "the shared port is closed" prints '^$' ports lictor-shared
  expect "the policy admits it when it is open" prints 'port: 8511' helm template "$ci/../dist/chart" \
    --show-only templates/network-policy.yaml --set 'networkPolicy.enabled=true,sharedPort.networks={10.0.0.0/8}'
}
