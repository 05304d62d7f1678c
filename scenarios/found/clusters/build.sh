#!/bin/sh
# Builds one server at $OUT. It is linked statically, so that the guest needs no libraries of the host.
set -e
cargo rustc --quiet --release --locked --features "$1" --bin "$1" -- -C target-feature=+crt-static
cp "${CARGO_TARGET_DIR:-target}/release/$1" "$OUT"
