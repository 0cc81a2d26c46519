# shellcheck shell=bash disable=SC2154,SC2029,SC2034 # The manual's commands and .ci/runbooks/run read the variables.
# Each function `scenario_*` causes a situation, follows its runbook, and checks the effect. It starts with a random server in `server`,
# and leaves three servers and all client agents running.

accessor_of() { lictor acl token read -self -token="$1" -format=json | jq -er .AccessorID; }
is_refused() { prints 'ACL not found|token does not exist' lictor acl token read -self -token="$1"; }
invited_to() { jq -r '.auto_config.server_addresses[]' "${@/%//config/agent.json}"; }
has_key() { grep -rqF -- "$2" "$1/lib/lictor"; }
has_only_key() { diff <(echo "$1") <(lictor keyring -list | awk '/\[/ { print $1 }' | sort -u); }
primary_key() { lictor keyring -list-primary | awk '/\[/ { print $1; exit }'; }

restart_servers() {
  local machine
  for machine in "${servers[@]}"; do
    ssh "$machine" systemctl restart lictor
    await_voters
  done
}

# Its name sorts last, so this file overrides the hourly interval.
hasten_backups() { echo 'backups { interval = "3s" }' >"$1/config/test.hcl"; }

add_server_machine() {
  added=s$((${#machines[@]} + 1))
  added_number=$((added_number + 1))
  servers[added_number]=$added
  add_machine "$added"
  hasten_backups "$added"
}

forget_server() {
  local number
  for number in "${!servers[@]}"; do
    if [[ ${servers[number]} == "$server" ]]; then unset 'servers[number]'; fi
  done
}

# A new directory `secure` numbers the servers from 1.
renumber_servers() {
  servers=('' "${servers[@]}")
  unset 'servers[0]'
  added_number=${#servers[@]}
}

replace_failed_server() {
  await "$server has failed" has_status "$server" '(failed|left)'
  step servers.md#replace-a-lost-server 1
  forget_server
  add_server_machine
  step servers.md#replace-a-lost-server 2 3
  await_step servers.md#replace-a-lost-server 4
}

remove_server() {
  step servers.md#remove-a-server 1 2
  await_step servers.md#remove-a-server 3
  forget_server
}

# replace_db_token PAGE#ANCHOR NUMBER...: steps that register db with the token in db-new.token.
replace_db_token() {
  step "$@"
  mv db-new.token db.token
}

# retire MACHINE: removes a client machine that a scenario has added.
retire() {
  ssh "$1" systemctl stop lictor
  expect "$1 is retired" lictor secure revoke "$1"
}

# fetch_backup [PAGE#ANCHOR]: by step 1 of that runbook, fetches an automatic backup as backup.snap,
# in which config/color has the value of `color`.
fetch_backup() {
  local runbook=backup.md#automatic-backups
  color=color-$RANDOM
  expect "a key is written" lictor kv put config/color "$color"
  expect "and a marker after it" lictor kv put "marker/$color"
  await "an automatic backup has them" has_backup_of "marker/$color" "${1:-$runbook}"
}
has_backup_of() {
  rm -rf backups
  try_step "$2" 1 && cp "$(awk '/backups/ && !/before-restore/ { file = $NF } END { print file }' step.log)" backup.snap &&
    lictor snapshot inspect -kvdetails backup.snap | grep -w "$1"
}
expect_restored_key() { expect "the key is restored" prints "^$color\$" lictor kv get config/color; }

# install_release RUNBOOK BINARY: the stand-in for a package holds the path of its binary.
install_release() {
  local leader
  echo "$2" >lictor.deb
  leader=$(lictor operator raft list-peers | awk '$4 == "leader" { print $1 }')
  if [[ $1 == upgrade ]]; then step servers.md#upgrade 1; fi
  for server in $(printf '%s\n' "${servers[@]}" | grep -vx "$leader") "$leader" "${clients[@]}"; do
    step "servers.md#$1" 2
    await_step "servers.md#$1" 3
  done
  ln -sf "$2" bin/lictor
  await_health
}

# Always the first. The client agents that carry the traffic restart too.
scenario_upgrade() {
  tolerated='failed-writes failed-queries'
  install /dev/stdin bin/dpkg <<'END'
#!/bin/sh
mkdir -p bin && ln -sf "$(cat lictor.deb)" bin/lictor
END
  await "backups are on by default" compgen -G "$server/lib/lictor/backups/*/*.snap"
  if [[ $previous != "$binary" ]]; then
    install_release upgrade "$binary"
    echo "rolling back"
    install_release rollback "$previous"
    await_step servers.md#rollback 5
  fi
  for server in "${servers[@]}"; do hasten_backups "$server"; done
  install_release upgrade "$binary"
  await_step servers.md#upgrade 6
  expect "it shows one version" test "$(wc -l <step.log)" = 1
  expect "the upgrade is finished" lictor operator upgrade finish
}

scenario_replace_server() {
  local names=("${servers[@]}")
  server=${names[0]}
  crash "$server"
  await "the shell works without its first server" lictor kv put probe
  replace_failed_server
}

# Two new servers, and then two emptied ones, start at once with a gossip key that was removed.
scenario_resize() {
  local names=("${servers[@]}") numbers=() machine
  for _ in 1 2; do
    add_server_machine
    step servers.md#add-a-server 1
    numbers+=("$added_number")
  done
  scenario_rotate_key
  for added_number in "${numbers[@]}"; do
    added=${servers[added_number]}
    step servers.md#add-a-server 2
  done
  await_step servers.md#add-a-server 3
  await_voters
  crash "${names[@]:1}"
  for machine in "${names[@]:1}"; do ssh "$machine" 'rm -r /var/lib/lictor && systemctl start lictor'; done
  for machine in "${names[@]:1}"; do await "$machine votes again" votes_with_own_id "$machine"; done
  for _ in 1 2; do
    await_voters
    choose_server
    remove_server
  done
  await "no removed key has returned" has_only_key "$new"
}

presents_certificate() {
  diff <(openssl x509 -in "secure/server$1/certificate.pem") <(openssl s_client -connect "${servers[$1]}.example.com:8501" </dev/null | openssl x509)
}
await_certificates() {
  local number
  for number in "${!servers[@]}"; do await "${servers[number]} presents its new certificate" presents_certificate "$number"; done
}

scenario_renew() {
  step security.md#renew-the-servers-certificates 1 2
  await_certificates
  await_step security.md#renew-the-servers-certificates 3
}

# rotate_key PAGE#ANCHOR NUMBER: that step rotates the key, and the next one checks it.
rotate_key() {
  local old
  old=$(primary_key)
  step "$1" "$2"
  await_step "$1" $(($2 + 1))
  new=$(primary_key)
  expect "the key has changed" test "$new" != "$old"
  expect "only the new key is installed" has_only_key "$new"
}

scenario_rotate_key() { rotate_key security.md#encrypt-gossip 1; }

# connect_as DIRECTORY: opens the server port with the certificate in it, and prints any TLS alert.
connect_as() {
  sleep 2 | openssl s_client -brief -connect "$server.example.com:8300" -cert "$1/certificate.pem" -cert_chain "$1/certificate.pem" -key "$1/key.pem"
}
is_accepted() { prints ESTABLISHED connect_as "$1" && ! prints alert connect_as "$1"; }

scenario_replace_ca() {
  local late=late${#machines[@]} invitation returned
  invitation=$(lictor secure join-token -node="$late")
  cp -RT "$server/config" former
  expect "a server's certificate is accepted" is_accepted former
  crash app1
  await "app1 has failed" has_status app1 failed
  scenario_rotate_key
  replace_ca
  await_certificates
  step security.md#replace-the-ca 6
  scenario_rotate_key
  expect "the former certificate is refused" prints alert connect_as former
  returned=$SECONDS
  ssh app1 systemctl start lictor
  await "an agent that missed two keys and the CA returns" has_joined app1
  expect "within a minute" test $((SECONDS - returned)) -le 60
  enrol "$late" "$invitation"
  await "an earlier invitation works" has_joined "$late"
  retire "$late"
}

scenario_lost_machine() {
  client=app1
  ip link set app1 down
  await_step security.md#a-lost-machine 1
  ID=$(accessor_of "$(<db.token)")
  replace_db_token security.md#a-lost-machine 2
  rotate_key security.md#a-lost-machine 3
  ip link set app1 up
  ssh app1 systemctl restart lictor
  # An agent requests the keys about a second after its start, and then with a backoff.
  sleep 10
  ! has_key app1 "$new" || fail "the revoked agent has the new key"
  step security.md#invite-a-machine-again 1
  await "it gets the key only with a new invitation" has_key app1 "$new"
  await_step security.md#invite-a-machine-again 2
}

scenario_service_token() {
  ID=$(accessor_of "$(<db.token)")
  step access-control.md#replace-a-services-token 1 2
  expect "the old token is refused" is_refused "$(<db.token)"
  mv db-new.token db.token
  await_step access-control.md#replace-a-services-token 3
}

scenario_second_operator() {
  local guest=guest${#machines[@]}
  step access-control.md#add-an-operator 1
  mkdir -p alice
  mv alice.token alice
  cp "$CONSUL_CACERT" alice
  (
    cd alice || exit
    step access-control.md#add-an-operator 2 3
    lictor secure join-token -node="$guest" >invitation
  )
  enrol "$guest" "$(<alice/invitation)"
  await "the operator's invitation works" has_joined "$guest"
  retire "$guest"
}

scenario_replace_management_token() {
  local former=$CONSUL_HTTP_TOKEN file
  step access-control.md#replace-the-management-token 1
  for file in secure/server*/agent.json "${servers[@]/%//config/agent.json}"; do
    jq 'del(.acl.tokens.initial_management)' "$file" >edited.json
    cp edited.json "$file"
  done
  restart_servers
  step access-control.md#replace-the-management-token 3
  expect "the leader changes" lictor operator raft transfer-leader
  await_voters
  await_step access-control.md#replace-the-management-token 4
  expect "the old token is refused" is_refused "$former"
}

# recover_token PAGE#ANCHOR NUMBER: that step prints the reset index, and the next one uses it.
recover_token() {
  rm secure/operator/management-token
  await_step "$1" "$2"
  INDEX=$(grep -oP 'reset index: \K\d+' step.log)
  step "$1" $(($2 + 1))
  step access-control.md#recover-the-management-token 3
  expect "bootstrapping is closed" prints 'no longer allowed' lictor acl bootstrap
}

scenario_lost_management_token() { recover_token access-control.md#recover-the-management-token 1; }

scenario_destroyed_directory() {
  # Restarts of the client agents take the place of an hour's wait.
  tolerated='failed-writes failed-queries'
  local guest=guest${#machines[@]} machine
  rm -r secure
  unset "${!CONSUL_@}" LICTOR_SERVERS
  renumber_servers
  step security.md#a-destroyed-directory 1
  recover_token security.md#a-destroyed-directory 2
  enrol "$guest" "$(lictor secure join-token -node="$guest")"
  await "a machine is invited" has_joined "$guest"
  retire "$guest"
  step security.md#a-destroyed-directory 4
  for machine in "${clients[@]}"; do
    ssh "$machine" systemctl restart lictor
    await "$machine has the new CA" grep -F "$(sed -n 2p "$CONSUL_CACERT")" "$machine/lib/lictor/server-cas.json"
  done
  step security.md#a-destroyed-directory 6 7
  await_certificates
  step security.md#a-destroyed-directory 8 7
  await_certificates
  await_step security.md#a-destroyed-directory 9
  scenario_replace_server
}

scenario_stolen_directory() {
  tolerated='lost-writes failed-writes failed-queries'
  local tokens=("$CONSUL_HTTP_TOKEN" "$(<db.token)") token
  rm -rf secure.stolen ./*/lib/lictor.stolen
  cp -RT "$server/config" former
  expect "a group is invited" lictor secure join-token -group=stolen
  expect "an auth method is created" lictor acl auth-method create -name=stolen -type=jwt \
    -config="$(jq '{JWTValidationPubKeys: .auto_config.authorization.static.jwt_validation_pub_keys}' former/agent.json)"
  api connect/ca/roots .ActiveRootID >former/root
  fetch_backup security.md#a-stolen-directory
  renumber_servers
  step security.md#a-stolen-directory 2 3 4
  for client in "${clients[@]}"; do step security.md#a-stolen-directory 5; done
  for client in "${clients[@]}"; do await "$client is a member" has_status "$client" alive; done
  step security.md#a-stolen-directory 6
  create_tokens
  await_step security.md#a-stolen-directory 7
  expect_restored_key
  for token in "${tokens[@]}"; do expect "a stolen token is refused" is_refused "$token"; done
  expect "a stolen certificate is refused" prints alert connect_as former
  expect "no invitation is left" api acl/invitations 'length == 0'
  expect "no auth method is left" api acl/auth-methods 'length == 0'
  expect "the built-in CA is new" api connect/ca/roots ".Roots | length == 1 and .[0].ID != \"$(<former/root)\""
  expect "bootstrapping is closed" prints 'no longer allowed' lictor acl bootstrap
}

scenario_restore() {
  tolerated='lost-writes'
  local newer former
  ID=$(lictor acl token create -service-identity=revoked -format=json | jq -r .AccessorID)
  fetch_backup
  expect "a token is deleted" lictor acl token delete -accessor-id="$ID"
  newer=$(lictor acl token create -service-identity=newer -format=json | jq -r .AccessorID)
  expect "the key is changed" lictor kv put config/color "after-$color"
  step backup.md#restore 1
  # An interrupted command may have lost its response.
  expect "what was kept is named" grep "are kept as they are.*tokens" steps.log ./s*/agent.log
  expect "the deleted token stays deleted" prints '^$' sh -c "lictor acl token list | grep $ID"
  expect "the newer one stays" lictor acl token read -accessor-id="$newer"
  expect_restored_key
  for former in ./s*/lib/lictor/backups/*/before-restore/*.snap; do lictor kv export -snapshot="$former" config/color; done >former.json
  expect "a file has the replaced value" grep -F "$(printf %s "after-$color" | base64)" former.json
  await_step backup.md#restore 2
}

scenario_recover_keys() {
  fetch_backup backup.md#recover-single-keys
  expect "the key is deleted" lictor kv delete config/color
  step backup.md#recover-single-keys 2 3 4
  expect_restored_key
}

# refuses_outdated_copy COPY: every command that issues certificates, and changes nothing.
refuses_outdated_copy() {
  local words
  cp -aT "$1" unchanged
  for words in renew 'renew -new-ca' 'renew -drop-old-ca' 'add-server -server=s99.example.com'; do
    # shellcheck disable=SC2086 # Several words.
    expect "$words is refused" prints 'is outdated' lictor secure $words -folder="$1"
  done
  expect "the copy is unchanged" diff -r "$1" unchanged
  rm -r unchanged
}

scenario_outdated_copy() {
  local numbers=("${!servers[@]}") copy
  rm -rf copy-*
  cp -a secure copy-before
  step security.md#replace-the-ca 1 2
  cp -a secure copy-between
  step security.md#replace-the-ca 3 2
  await_certificates
  refuses_outdated_copy copy-before
  expect "a copy from between the steps is refused" prints 'is outdated' lictor secure renew -folder=copy-between
  for copy in copy-before copy-between; do
    expect "the files of $copy are refused" prints 'is outdated' ssh "${servers[numbers[0]]}" lictor secure install -certificates "../$copy/server${numbers[0]}"
  done
  cp -a secure copy-smaller
  scenario_replace_server
  refuses_outdated_copy copy-smaller
}

# The new machine has the lost one's name, and the directory `secure` is in another place.
scenario_reinstall_server() {
  local number
  crash "$server"
  rm -r "${server:?}"/lib/lictor "$server"/config/*
  hasten_backups "$server"
  mv secure moved
  expect "the moved directory works" bash -c '. moved/operator/env && lictor kv put moved'
  mv moved secure
  for number in "${!servers[@]}"; do
    if [[ ${servers[number]} == "$server" ]]; then break; fi
  done
  added=$server added_number=$number step servers.md#replace-a-lost-server 2 3
  await "$server votes again" votes_with_own_id "$server"
  await_step servers.md#replace-a-lost-server 4
}
votes_with_own_id() { prints "$(<"$1/lib/lictor/node-id") +[0-9.:]+ +[a-z]+ +true" lictor operator raft list-peers; }

scenario_lost_majority() {
  tolerated='lost-writes failed-writes'
  local lost machine
  mapfile -t lost < <(printf '%s\n' "${servers[@]}" | grep -vx "$server")
  crash "${lost[@]}"
  for machine in "${lost[@]}"; do await "$machine has failed" has_status "$machine" failed; done
  step backup.md#lost-majority 1
  expect "the recovery is confirmed" eval "$(grep -o 'lictor operator .*-confirm=.*' step.log)"
  # One keeps its machine, as another survivor would. The other is replaced.
  other=${lost[0]} step backup.md#lost-majority 3
  rm -r "${lost[0]}/lib/lictor/raft.old"
  server=${lost[1]}
  forget_server
  add_server_machine
  other=$server step backup.md#lost-majority 4
  await_step backup.md#lost-majority 5
}

rebuild() {
  tolerated='lost-writes failed-writes'
  step backup.md#rebuild-a-cluster 2 3
  step backup.md#rebuild-a-cluster 4
  expect_restored_key
  await "no earlier gossip key has returned" has_only_key "$(jq -r .encrypt "${servers[-1]}/config/agent.json")"
}

scenario_rebuild() {
  local machine saved
  fetch_backup
  crash "${servers[@]}"
  saved=("$server"/lib/lictor/backups/*/*.snap)
  for machine in "${servers[@]}"; do find "$machine/lib/lictor" -mindepth 1 -maxdepth 1 ! -name backups -exec rm -r {} +; done
  rebuild
  expect "the new cluster has displaced no backup" ls "${saved[@]}"
  await_health
  client=app1 step backup.md#rebuild-a-cluster 6
  replace_db_token backup.md#rebuild-a-cluster 7
  await_step backup.md#rebuild-a-cluster 8
}

scenario_rebuild_under_new_names() {
  local lost=("${servers[@]}") machine name address
  fetch_backup
  crash "${lost[@]}"
  for server in "${lost[@]}"; do
    add_server_machine
    step backup.md#rebuild-a-cluster 1
    forget_server
  done
  for name in $(invited_to "${clients[@]}" | grep example.com | sort -u); do
    sed -i "/ $name\$/d" /etc/hosts
    for machine in "${servers[@]}"; do
      address=$(address_of "$machine")
      echo "$address $name" >>/etc/hosts
    done
  done
  rebuild
  for client in "${clients[@]}"; do
    # A stored invitation has IP addresses.
    if [[ $(invited_to "$client") != *example.com ]]; then step security.md#invite-a-machine-again 1; fi
  done
  for server in "${lost[@]}"; do
    await "$server is critical" api "health/node/$server" 'any(.Status == "critical")'
    step backup.md#rebuild-a-cluster 5
  done
}

scenario_damaged_disk() {
  crash "$server"
  echo damaged >"$server/lib/lictor/raft/log.redb"
  step backup.md#repair-a-damaged-disk 1
  expect "a key is written" lictor kv put repaired "$SECONDS"
  await "$server has it" prints "^$(lictor kv get repaired)\$" lictor kv get -stale -http-addr="https://$server.example.com:8501" repaired
  await_step backup.md#repair-a-damaged-disk 2
  rm -r "$server/lib/lictor/raft.damaged"
}

scenario_prometheus() {
  local prometheus
  cp "$ci/../dist/monitoring/alerts.yml" .
  echo 'global: {scrape_interval: 2s}' >>secure/operator/prometheus.yml
  step monitoring.md#scrape-with-prometheus 1 2
  prometheus=$!
  await_step monitoring.md#scrape-with-prometheus 3
  await "each server reports its backup" prints '=> 3 ' promtool query instant http://127.0.0.1:9090 'count(consul_lictor_backup_age < 60)'
  kill "$prometheus"
}

# A new server finds the others only through a stand-in for a cloud's command.
scenario_other_cloud() {
  add_server_machine
  step servers.md#add-a-server 1
  jq 'del(.retry_join)' "secure/server$added_number/agent.json" >edited.json
  cp edited.json "secure/server$added_number/agent.json"
  block networks.md 'Cloud auto-join' 2 >"$added/config/cloud.hcl"
  install -D /dev/stdin "$added/bin/doctl" <<END
#!/bin/sh
echo $(address_of "$server")
END
  step servers.md#add-a-server 2
  await_voters
  server=$added
  remove_server
}

scenario_snapshot_agent() {
  local command
  expect "its policy is created" lictor acl policy create -name=backup -rules="$(block reference/formats.md 'Snapshot agent')"
  expect "and its token" lictor acl token create -policy-name=backup -token-sink-file=app1/config/backup-token
  command=$(block backup.md 'Scheduled backups')
  ssh app1 "echo \$\$ >snapshot.pid && exec ${command/\/var\//}" >snapshot.log 2>&1 &
  await "it saves a backup" compgen -G 'app1/backups/lictor/*.snap'
  kill "$(<app1/snapshot.pid)"
  wait $!
  await "its check says how to retire it" api health/checks/consul-snapshot '.[].Output | select(contains("deregister"))'
  command=$(grep -om1 'lictor services deregister[^`]*' await.log)
  expect "it is deregistered" ssh app1 "CONSUL_HTTP_TOKEN_FILE=config/backup-token $command"
  expect "the lock is deleted" lictor kv delete consul-snapshot/lock
}
