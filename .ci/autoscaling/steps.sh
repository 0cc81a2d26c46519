#!/usr/bin/env bash
# steps.sh SIZE: the steps of .ci/autoscaling/run, in the namespaces of engine.sh.
# shellcheck disable=SC2029 # The commands for ssh are meant to be expanded here.
set -euo pipefail
. "$(dirname "$0")/../lib/cluster.sh"
[[ -n ${TEST_CGROUP-} ]] || fail "run .ci/autoscaling/run instead"
size=$1
work=$PWD
provisioners=$tools/provisioners

has_instances() { prints "^$1\$" api 'health/service/web?passing' length; }
name_of() { api "catalog/nodes?node-meta=lictor-hostname:$1" '.[].Node'; }
tokens() { api acl/tokens 'map(.AccessorID) | sort[]'; }
has_tokens() { tokens | diff "$1" -; }
await_servers() { await "three healthy voters" api operator/autopilot/health '.FailureTolerance == 1'; }

start_servers() {
  local server
  create_network
  for server in s1 s2 s3; do
    add_machine $server
    echo 'reconnect_timeout = "30s"' >$server/config/forget.hcl
  done
  printf '10.0.0.%d servers.example.com\n' 10 11 12 >>/etc/hosts
  start_cluster s{1..3}.example.com
  load_environment
  cp "$CONSUL_CACERT" ca.pem
  CONSUL_CACERT=$work/ca.pem
  rm -r secure
  await_servers
}

# add_web_machine NAME: its program `web` responds with that name.
add_web_machine() {
  add_machine "$1"
  mkdir "$1/site"
  echo "$1" >"$1/site/index.html"
  printf '#!/bin/sh\nexec busybox httpd -f -p 8080 -h site\n' >"$1/web"
  chmod +x "$1/web"
}

start_sidecars() {
  local machine command
  command=$(block autoscaling.md Sidecar)
  for machine; do
    ssh "$machine" "hostname s1 && echo \$\$ >sidecar.pid && INVITATION=$INVITATION && ${command/ lictor / exec lictor }" >"$machine/sidecar.log" 2>&1 &
  done
}

stop_sidecars() {
  local machine
  for machine; do kill "$(<"$machine/sidecar.pid")"; done
}

have_exited() {
  local machine
  for machine; do [[ ! -d /proc/$(<"$machine/sidecar.pid") ]] || return; done
}

# during_election COMMAND...: kills the leader right after the command, and starts it again once another leads.
during_election() {
  local address leader survivor=s1
  address=$(api status/leader .)
  leader=$(api operator/raft/configuration '.Servers[] | select(.Leader).Node')
  [[ $leader != s1 ]] || survivor=s2
  CONSUL_HTTP_ADDR=https://$survivor.example.com:8501
  "$@"
  kill -KILL "$(<"$leader/agent.pid")"
  await "another server replaces $leader as the leader" api status/leader ". != \"\" and . != \"$address\""
  ssh "$leader" systemctl start lictor
  await_servers
}

start_caller() {
  add_machine caller
  cat >caller/call <<'CALL'
until [ -e stop ]; do
  curl --silent --show-error --fail-with-body --max-time 30 --rate 25/s 'http://web.service.consul/?[1-50]' >>responses 2>>failures
done
CALL
  ssh caller "LICTOR_INVITATION=$INVITATION lictor sidecar -http-proxy 4140 -wait-for web -- sh call" >caller/sidecar.log 2>&1 &
  caller=$!
}
have_responded() { [[ $(sort -u caller/responses | grep -c '^web') == "$1" ]]; }

scaling() {
  local machine group
  mapfile -t group < <(seq -f web%g "$size")
  for machine in "${group[@]}"; do add_web_machine "$machine"; done
  start_sidecars web1 web2
  start_caller
  await "two sidecars respond" have_responded 2
  tokens >tokens-before

  during_election start_sidecars "${group[@]:2}"
  await "the group grows to $size" has_instances "$size"
  await "all of them respond" have_responded "$size"
  expect "each has a server's host name, and its own node name" api 'catalog/nodes?node-meta=lictor-hostname:s1' \
    "map(.Node | select(test(\"^web-[a-z2-7]{16}$\"))) | length == $size"
  expect "each, and the caller, has its own three tokens" api acl/machines "[.[].AccessorIDs[]] | unique | length == 3 * ($size + 1)"
  expect "there are no other new tokens" api acl/tokens "length == $(wc -l <tokens-before) + 3 * ($size - 2)"

  during_election stop_sidecars "${group[@]:2}"
  await "the sidecars exit" have_exited "${group[@]:2}"
  await "the group shrinks to 2" has_instances 2
  await "the tokens are as before" has_tokens tokens-before
  touch caller/stop
  wait "$caller" || fail "the caller: $(tail -n 5 caller/sidecar.log)"
  expect "none of $(wc -l <caller/responses) requests has failed" prints '^$' cat caller/failures
  stop_sidecars web1 web2
  await "the group is empty" has_instances 0
}

# The only data source is a local directory, and the only modules are those that the page uses.
cloud_init() {
  local seed=booted/lib/cloud/seed/nocloud root=$provisioners/cloud-init stage
  add_web_machine booted
  ssh booted 'ip link add docker0 type veth && ip address add 172.17.0.1/16 dev docker0 && ip link set docker0 up && ip link set veth0 up'
  ssh booted 'mkdir log cloud && mkdir -p /etc/cloud && mount --bind log /var/log && mount --bind cloud /etc/cloud'
  ssh booted ./web &
  mkdir -p $seed
  echo 'instance-id: booted' >$seed/meta-data
  block autoscaling.md cloud-init | sed "s/=INVITATION/=$INVITATION/" >$seed/user-data
  cat >booted/cloud/cloud.cfg <<'CONFIG'
datasource_list: [NoCloud]
datasource: {NoCloud: {fs_label: null}}
network: {config: disabled}
preserve_hostname: true
system_info: {distro: debian}
cloud_init_modules: [write-files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
CONFIG
  for stage in "schema --config-file ../$seed/user-data" 'init --local' init 'modules --mode=config' 'modules --mode=final'; do
    expect "cloud-init $stage" ssh booted "PYTHONPATH=$root/usr/lib/python3/dist-packages $provisioners/venv/bin/python -m cloudinit.cmd.main $stage"
  done
  await "the machine registers its service" has_instances 1
  expect "beside Docker's address, it advertises the right one" api catalog/service/web '.[0].Address | startswith("10.0.0.")'
}

play() {
  ssh managed "LC_ALL=C.UTF-8 $provisioners/venv/bin/ansible-playbook --inventory=hosts --extra-vars=invitation=$INVITATION play.yaml" </dev/null
}

playbook() {
  add_machine managed
  cat >managed/hosts <<INVENTORY
[web]
managed ansible_connection=local ansible_remote_tmp=$work/managed/tmp ansible_python_interpreter=$provisioners/venv/bin/python
INVENTORY
  block autoscaling.md Ansible >managed/play.yaml
  expect "Ansible installs the invitation" prints 'changed=2 .*failed=0' play
  await "the machine joins" name_of managed
  expect "a second run changes nothing" prints 'changed=0 .*failed=0' play
}

# theft_step NUMBER: runs that step of the runbook in this shell.
theft_step() {
  local commands
  commands=$(step_block autoscaling.md#a-stolen-invitation-or-machine "$1" bash | grep .) || return
  eval "$commands"
}

# The machine of cloud-init keeps the old invitation, as a stolen one would.
revocation() {
  local name
  name=$(name_of managed)
  ID=$(lictor secure invitations -format=json | jq -r '.[0].ID')
  theft_step 1
  expect "Ansible installs a new invitation" prints 'changed=2 .*failed=0' play
  await "only that machine moves to it" api acl/machines "map(select(.InvitationID != \"$ID\").Node) == [\"$name\"]"
  theft_step 2
  await "it keeps its name" prints "^$name\$" name_of managed
  await "the other is refused" grep 'cannot enrol again' booted/agent.log
  expect "its instance is gone" has_instances 0
  ip link set booted down
  await "the gossip key is rotated" theft_step 3
  theft_step 6 >invitations
  expect "the new invitation has that machine" grep -E ' group web .* valid +1 ' invitations
  expect "no other is listed" prints '^1$' grep -c ' group web ' invitations
}

compose() {
  local name
  mkdir -p ~/.docker/cli-plugins
  ln -s "$(command -v docker-compose)" ~/.docker/cli-plugins/docker-compose
  dockerd --host "$DOCKER_HOST" >engine.log 2>&1 &
  await "Docker runs" docker info
  expect "it has the image" docker load --input "$tools/containers/lictor.tar"
  expect "its network is that of the machines" docker network create --opt com.docker.network.bridge.name=lan \
    --subnet 10.0.0.0/16 --gateway 10.0.0.1 --ip-range 10.0.1.0/24 cluster
  block autoscaling.md Compose >compose.yaml
  cat >compose.override.yaml <<'OVERRIDE'
services:
  web: {extra_hosts: ["servers.example.com:10.0.0.10"]}
  agent: {extra_hosts: ["servers.example.com:10.0.0.10"], hostname: container}
OVERRIDE
  expect "the containers start" run_block autoscaling.md Compose 2
  await "three sidecars register" has_instances 3
  await "an agent enrols by the variable" name_of container
  name=$(name_of container)
  expect "the containers stop" docker compose down
  await "their instances are gone" has_instances 0
  sed -i 's/hostname: container/hostname: successor/' compose.override.yaml
  expect "new ones start" run_block autoscaling.md Compose 2
  await "the volume keeps the agent's name" prints "^$name\$" name_of successor
  expect "they stop too" docker compose down --volumes
}

start_servers
run_block autoscaling.md "Invite a group"
scaling
cloud_init
playbook
revocation
compose
