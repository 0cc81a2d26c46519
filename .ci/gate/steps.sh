# shellcheck shell=bash
# Runs and times the steps of the gate. A failed step stops no other: the summary lists it, and sets the exit status.

work=$(mktemp -d)
mkdir "$work/unfinished"
touch "$work/output" "$work/times"
# The process group of each function that runs in the background.
declare -A background=()
summary() {
  local status=$? name
  for name in "${!background[@]}"; do
    kill -- "-${background[$name]}" 2>/dev/null || true
    cat "$work/$name.log"
  done
  printf '\n== Summary\nelapsed     CPU\n'
  awk -F '|' '{ printf "%5d s %5d s  %s\n", $1, $2 + $3, $4 }' "$work/times"
  printf '%5d s          in all\n' "$SECONDS"
  grep -ao 'NOT RUN: .*' "$work/output" | sort -u || true
  for name in "$work/unfinished"/*; do
    [[ -e $name ]] || continue
    status=1
    echo "FAILED OR INTERRUPTED: ${name##*/}"
    sed -n 's/^test \(.*\) \.\.\. FAILED$/  \1/p' "$name"
    # A long log may be shown only in part, so the causes are repeated.
    grep -a -A 2 -m 10 ' panicked at ' "$name" | cut -c 1-500 || true
  done
  rm -rf "$work"
  exit "$status"
}
trap summary EXIT
# step NAME COMMAND...
step() {
  local TIMEFORMAT="%0R|%0U|%0S|$1" status
  printf '\n== %s\n' "${*:2}"
  # With `||` or `if` instead, a function would go on after an error.
  set +e
  # A subshell, so that a background job that ends meanwhile is not counted.
  (time (set -e && "${@:2}") 2>&1 | tee -a "$work/output" "$work/unfinished/$1") 2>>"$work/times"
  status=$?
  set -e
  if ((status == 0)); then rm "$work/unfinished/$1"; fi
}
skip() { echo "NOT RUN: $1" >>"$work/output"; }
# start FUNCTION: runs it in the background, at the lowest priority.
start() {
  set -m
  (
    renice -n 19 -p "$BASHPID" >/dev/null
    "$1"
  ) </dev/null >"$work/$1.log" 2>&1 &
  background[$1]=$!
  set +m
}
# finish FUNCTION: waits for it, and prints its output.
finish() {
  wait "${background[$1]}" || touch "$work/unfinished/$1"
  unset "background[$1]"
  cat "$work/$1.log"
}
