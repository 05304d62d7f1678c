name: chaosrun
on: [push, pull_request]

jobs:
  scenarios:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      # Kernels, programs and boot snapshots are keyed by content, so a stale cache is harmless. The chaosrun
      # binary is not: to reinstall it, change the number in both keys.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/chaosrun
            ~/.cargo/bin/chaosrun
          key: chaosrun-1-${{ github.run_id }}
          restore-keys: chaosrun-1-
      - run: command -v chaosrun || cargo install --locked --git https://github.com/chaosrun/chaosrun chaosrun
      - run: chaosrun . --message-format github
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: chaosrun
          path: chaosrun-out
