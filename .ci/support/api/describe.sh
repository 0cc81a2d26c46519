#!/usr/bin/env bash
# describe.sh WORKSPACE TARGET: writes rustdoc's JSON for each library of a workspace to TARGET/api/all-features and
# TARGET/api/no-default-features.
set -euo pipefail
# Stable Rust has no JSON output yet. Private and hidden items are needed to follow re-exports, and to count fields.
export RUSTC_BOOTSTRAP=1
export RUSTDOCFLAGS='-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow'
rm -rf "$2/doc" "$2/api"
mkdir -p "$2/api"
for features in all-features no-default-features; do
  # lictor-dist would switch the default features on.
  cargo doc --quiet --locked --manifest-path "$1/Cargo.toml" --target-dir "$2" --workspace --exclude lictor-dist --lib --no-deps \
    "--$features"
  mv "$2/doc" "$2/api/$features"
done
