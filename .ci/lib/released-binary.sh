#!/usr/bin/env bash
# Prints the path of an earlier release's program, which it builds from the commit once.
# Usage: released-binary.sh [COMMIT], by default the latest release.
set -euo pipefail
cd "$(dirname "$0")/../.."
name=${1:-$(tail -n 1 agent/tests/released/commits)}
commit=$(git rev-parse --verify --quiet "$name^{commit}") || { echo "this clone has no commit $name: fetch it" >&2; exit 2; }
directory=$(realpath -m "${CARGO_TARGET_DIR:-target}")/released/$commit

if [[ ! -x $directory/lictor ]]; then
  echo "Building the release $name" >&2
  checkout=$(mktemp -d)
  trap 'rm -rf "$checkout"' EXIT
  git archive "$commit" | tar --extract --directory "$checkout"
  (cd "$checkout" && LICTOR_REVISION=${commit:0:8} cargo build --release --locked --bin lictor --target-dir "$directory/build") >&2
  mv "$directory/build/release/lictor" "$directory/lictor"
  rm -rf "$directory/build"
fi
echo "$directory/lictor"
