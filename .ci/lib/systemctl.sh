#!/usr/bin/env bash
# Stands in for systemctl on the machines of machines.sh. It knows only lictor's unit, which .ci/systemd tests.
set -euo pipefail
cd

is_active() { [[ -f agent.pid ]] && kill -0 "$(<agent.pid)" 2>/dev/null; }

start() {
  lictor agent -config-dir=/etc/lictor.d </dev/null >>agent.log 2>&1 &
  echo $! >agent.pid
  timeout 60 sh -c 'until curl -so /dev/null 127.0.0.1:8500; do sleep 0.1; done'
}

stop() {
  is_active || return 0
  kill "$(<agent.pid)"
  timeout 60 tail --pid="$(<agent.pid)" --sleep-interval=0.1 --follow /dev/null
}

case $1 in
show)
  echo LoadState=loaded
  if is_active; then echo ActiveState=active; else echo ActiveState=inactive; fi
  ;;
is-enabled) [[ -f enabled ]] ;;
enable)
  touch enabled
  if [[ $2 == --now ]]; then start; fi
  ;;
disable) rm enabled ;;
reload) kill -HUP "$(<agent.pid)" ;;
start) start ;;
stop) stop ;;
restart) stop && start ;;
*)
  echo "This stand-in lacks: systemctl $*" >&2
  exit 1
  ;;
esac
