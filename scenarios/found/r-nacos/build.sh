#!/bin/sh
# Builds the server at $OUT. It is linked statically, so that the guest needs no libraries of the host.
set -e
export CARGO_PROFILE_RELEASE_OPT_LEVEL=1 RUSTFLAGS="-C target-feature=+crt-static"
cargo install --quiet --locked --target x86_64-unknown-linux-gnu --root . --bin rnacos rnacos@0.8.8
cp bin/rnacos "$OUT"
