#!/usr/bin/env bash
# Wraps rustc. The simulator needs its libraries optimised, and a profile would then optimise each of them again for its own
# tests, which mostly run for a moment. Unlike dash, bash passes on variables such as CARGO_BIN_EXE_lictor-manual.
case "$CARGO_PKG_NAME: $* " in
lictor-sim:* | lictor-consensus:* | lictor-gossip:*) exec "$@" ;;
*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
