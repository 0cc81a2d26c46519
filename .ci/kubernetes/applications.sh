# shellcheck shell=bash disable=SC2154
# Applications in the namespace `default`, and a pod that calls them by name all the time.
# `web` is the manual's Deployment, `classic` uses the client agents, and `orders` registers at the shared port.

rolled_out() { kubectl rollout status "deployment/$1" --timeout=2m >/dev/null; }
calls() { kubectl logs caller; }
has_instances() { [[ $(get "health/service/$1?passing" | jq length) == "$2" ]]; }
has_pods() { [[ $(kubectl get pods --selector="app=$1" -o name | wc -l) == "$2" ]]; }
are_registered() { has_instances web 3 && has_instances classic 1 && has_instances orders 1; }
has_no_invited_nodes() { get catalog/nodes | jq -en 'input | all(.Node | test("^(web|caller)-") | not)'; }
apply() { kubectl apply -f "$ci/kubernetes/applications.yaml" --selector="app=$1"; }

create_token() {
  kubectl create secret generic "$1-token" \
    --from-literal=token="$(lictor acl token create -service-identity="$1" -format=json | jq -r .SecretID)"
}

# call SERVICE: adds it to what the caller calls.
call() {
  await "$1 has an instance" prints . resolve "$1"
  kubectl exec caller -- sh -c "echo $1 >>/tmp/services"
}

# while_calling WHAT COMMAND...: fails if a call fails meanwhile.
while_calling() {
  local before
  before=$(calls | wc -l)
  "${@:2}"
  sleep 2
  calls | tail -n "+$((before + 1))" >calls.log
  if grep -v '^ok' calls.log; then fail "calls have failed during $1"; fi
  (($(wc -l <calls.log) > 20)) || fail "the caller has stopped during $1"
  echo "ok: no call of $(wc -l <calls.log) has failed during $1"
}

invite() {
  kubectl delete secret web-invitation --ignore-not-found
  guide "Run an application"
}

start_applications() {
  guide "Run an application"
  block kubernetes.md "Run an application" 2 | kubectl apply -f -
  kubectl create secret generic caller-invitation \
    --from-literal=invitation="$(lictor secure join-token -group=caller -no-gossip | cut -d= -f2)"
  create_token classic
  apply classic
  apply caller
  rolled_out web
  rolled_out classic
  kubectl wait --for=condition=Ready pod/caller --timeout=2m
  call web
  call classic
}

stop_applications() {
  kubectl delete deployments,pods --all >/dev/null
  await "the pods' nodes are gone" has_no_invited_nodes
  lictor services deregister -http-addr="https://$(address lictor-shared):8511" -tls-server-name=lictor-shared.lictor.svc -id=orders
}

# update DEPLOYMENT REPLICAS
update() {
  kubectl scale "deployment/$1" --replicas="$2"
  rolled_out "$1"
  kubectl rollout restart "deployment/$1"
  rolled_out "$1"
  await "its old pods are gone" has_pods "$1" "$2"
  expect "it has $2 instances" has_instances "$1" "$2"
}

run_as_init_container() {
  kubectl get deployment/web -o json | jq '.spec.template.spec |= (.initContainers = [.containers[1] + {restartPolicy: "Always",
    lifecycle: {preStop: {exec: {command: ["kill", "1"]}}}}] | .containers |= .[:1])' | kubectl replace -f -
  rolled_out web
  update web 3
}

test_updates() {
  invite
  while_calling "an update of one replica" update web 1
  while_calling "an update of three replicas" update web 3
  while_calling "an update through a client agent" update classic 1

  local pod nodes
  pod=$(kubectl get pods --selector=app=web -o 'jsonpath={.items[0].metadata.name}')
  nodes=$(lictor catalog nodes -service=web)
  kill -KILL "$(pgrep --oldest --full "^lictor sidecar .*-bind=$(kubectl get pod "$pod" -o 'jsonpath={.status.podIP}') ")"
  await "a killed sidecar is restarted" kubectl wait "pod/$pod" '--for=jsonpath={.status.containerStatuses[0].restartCount}=1'
  await "it is ready again" kubectl wait "pod/$pod" --for=condition=Ready
  expect "it is the same node" test "$(lictor catalog nodes -service=web)" = "$nodes"

  while_calling "updates with the sidecar as an init container" run_as_init_container
}

test_shared_port() {
  while_calling "the opening of the shared port" guide "Register without a sidecar"
  create_token orders
  apply orders
  rolled_out orders
  call orders
}

test_revocation() {
  local pods
  pods=$(kubectl get pods --selector=app=web -o name)
  for id in $(get acl/invitations | jq -r '.[] | select(.Group == "web") | .ID'); do lictor secure revoke -invitation="$id"; done
  kubectl rollout restart deployment/web
  if kubectl rollout status deployment/web --timeout=40s; then fail "a rollout with a revoked invitation has succeeded"; fi
  # shellcheck disable=SC2086
  expect "the old pods stay" kubectl wait --for=condition=Ready $pods --timeout=0
  expect "a log names the cause" prints invitation kubectl logs --selector=app=web --container=lictor
  invite
  kubectl rollout restart deployment/web
  rolled_out web
  await "its old pods are gone" has_pods web 3
}
