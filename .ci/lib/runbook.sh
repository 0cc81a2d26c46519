# shellcheck shell=bash disable=SC2029 # The commands for ssh are meant to be expanded here.
# The cluster of docs/production.md, and the means to run a runbook's steps on it.

# shellcheck source=lib/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

# The current servers' machines, by the number of their directory in `secure`.
servers=([1]=s1 [2]=s2 [3]=s3)
clients=(web1 db1 app1)
request_machine=web1
# What the manual's s1, s2, s4, server4 and app1 stand for.
server=s1 other=s2 added='' added_number=3 client=app1

# Replaces the manual's names by the current ones. The mark @@ keeps a name from being replaced twice.
with_current_names() {
  sed -E "s/\b(s1|s2|s4|server4|app1)\b/@@&/g
    s/-server=@@s1\S+ -server=@@s2\S+ -server=s3\S+/$(printf -- '-server=%s.example.com ' "${servers[@]}")/
    s/@@s1/$server/g; s/@@s2/$other/g; s/@@s4/$added/g; s/@@server4/server$added_number/g; s/@@app1/$client/g
    s/in 1 2 3;/in ${!servers[*]};/; s/@s[$]n\b/@\${servers[n]}/g"
}

# run_step PAGE#ANCHOR NUMBER: runs its commands in this shell. Their output is in step.log.
run_step() {
  local commands
  commands=$(step_block "$1" "$2" bash | with_current_names)
  [[ -n $commands ]] || fail "$1 has no commands in step $2"
  printf '%(%T)T %s\n' -1 "$commands" >>steps.log
  eval "$commands" </dev/null >step.log 2>&1
  cat step.log >>steps.log
}

has_shown_output() {
  step_block "$1" "$2" text | with_current_names | sed 's/[.*[]/\\&/g; s/…/.*/g' | while read -r line; do
    grep -qx -- "$line" step.log || exit 1
  done
}

# The steps that an operator may interrupt or repeat.
repeatable=(security.md#{renew-the-servers-certificates:{1,2},replace-the-ca:{1,2,3},encrypt-gossip:1,a-lost-machine:3,a-stolen-directory:4}
  security.md#a-destroyed-directory:{6,7,8} servers.md#{add-a-server:1,replace-a-lost-server:{1,2},remove-a-server:2}
  backup.md#{restore:1,recover-single-keys:3,rebuild-a-cluster:{1,2,4}})

# stumble PAGE#ANCHOR NUMBER: by chance runs the step, or runs it with each `lictor` killed after some milliseconds.
stumble() {
  local delay
  printf -v delay 0.%03d $((1 + RANDOM % 40))
  case $((RANDOM % 3)) in
  0) run_step "$@" ;;
  1) (
    # shellcheck disable=SC2032,SC2033,SC2329 # The manual's commands call it, and it runs the program.
    lictor() { timeout --signal=KILL "$delay" lictor "$@"; }
    run_step "$@"
  ) || true ;;
  esac
}

# step PAGE#ANCHOR NUMBER...: every command must succeed, and the output must be as shown.
step() {
  local step_number
  for step_number in "${@:2}"; do
    echo "step $step_number of $1"
    if [[ " ${repeatable[*]} " == *" $1:$step_number "* ]]; then stumble "$1" "$step_number"; fi
    run_step "$1" "$step_number"
    has_shown_output "$1" "$step_number" || fail "the manual shows other output than: $(<step.log)"
  done
}

# await_step PAGE#ANCHOR NUMBER: repeats a step until its output is as shown, whatever its status.
await_step() { await "step $2 of $1" try_step "$@"; }
try_step() {
  run_step "$@"
  cat step.log
  has_shown_output "$@"
}

resolves() { prints '^1 1 5432 db1.node' ssh "$1" dig +short +tries=1 -p 8600 @127.0.0.1 db.service.consul SRV; }
has_status() { lictor members | grep -E "^$1 +\S+ +$2"; }
has_joined() { has_status "$1" alive && api "health/node/$1" 'any(.CheckID == "serfHealth" and .Status == "passing")' && resolves "$1"; }
has_current_voters() {
  diff <(printf '%s\n' "${servers[@]}" | sort) <(lictor operator raft list-peers | awk '$5 == "true" { print $1 }' | sort) &&
    lictor operator autopilot state | grep '^Healthy: *true'
}
await_voters() { await "the voters are ${servers[*]}" has_current_voters; }

await_health() {
  local machine
  await_voters
  for machine in "${clients[@]}"; do await "$machine has joined" has_joined "$machine" >/dev/null; done
  await "there is no trouble" prints 'All is well' lictor troubles
}

choose_server() {
  local names=("${servers[@]}")
  server=${names[RANDOM % ${#names[@]}]}
}

# enrol MACHINE COMMAND: starts a new machine with the command that `secure join-token` has printed.
enrol() {
  add_machine "$1"
  ssh "$1" "$2 && systemctl enable --now lictor" >>steps.log
}

create_tokens() {
  rm -f {web,db}.token
  run_block production.md "Register the services" 1
  run_block production.md "Register the services" 2
  lictor acl token create -policy-name=traffic -token-sink-file=next.token
  mv next.token traffic.token
} >>steps.log

create_cluster() {
  local machine
  # A step that fails ends the script with its output still redirected.
  exec 3>&2
  set -o errtrace
  trap '((BASH_SUBSHELL)) || { echo "FAILED: $BASH_COMMAND"; tail step.log; echo "See $work"; } >&3' ERR
  create_machines "${servers[@]}" "${clients[@]}"
  ssh web1 python3 -m http.server -b 127.0.0.1 8080 >web.log 2>&1 &
  ssh db1 python3 -m http.server -b 127.0.0.1 5432 >db.log 2>&1 &
  start_cluster "${servers[@]/%/.example.com}"
  load_environment
  for machine in "${clients[@]}"; do add_client "$machine"; done
  lictor acl policy create -name=traffic -rules='key_prefix "traffic/" { policy = "write" }' >>steps.log
  create_tokens
  await_health
}

# Step 4 repeats step 2.
replace_ca() { step security.md#replace-the-ca 1 2 3 2; }
