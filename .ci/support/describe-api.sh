#!/usr/bin/env bash
# describe-api.sh WORKSPACE TARGET: writes rustdoc's JSON for each library of a workspace to TARGET/doc.
set -euo pipefail
rm -rf "$2/doc"
# Stable Rust has no JSON output yet. Private and hidden items are needed to follow re-exports, and to count fields.
RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow' \
  cargo doc --quiet --locked --manifest-path "$1/Cargo.toml" --target-dir "$2" --workspace --lib --all-features --no-deps
