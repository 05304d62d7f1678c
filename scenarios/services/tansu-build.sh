#!/bin/sh
# Builds Tansu at $OUT. It is linked statically, so that the guest needs no libraries of the host.
set -e
RUSTFLAGS='-C target-feature=+crt-static' CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off \
    cargo install --quiet --locked --target x86_64-unknown-linux-gnu --root . --features dynostore tansu@0.6.0
strip -o "$OUT" bin/tansu
