# Runs .ci/nightly on several jobs, and fails unless every part has passed within a week.
name: Nightly
on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

# Each run continues the ledger of the previous one.
concurrency: nightly

env:
  LEDGER: target/ledger

jobs:
  # The jobs divide the parts by their last durations, so all must start from the same ledger.
  ledger:
    runs-on: ubuntu-24.04
    permissions:
      actions: read
    steps:
      # Unlike a cache, an artifact is not evicted. Those of other branches and of forks do not count.
      - name: Fetch the ledger of the last run
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          run=$(gh api "repos/$GH_REPO/actions/artifacts?name=merged-ledger" --jq '
            [.artifacts[] | select(.expired | not) | .workflow_run
              | select(.head_branch == env.GITHUB_REF_NAME and .head_repository_id == .repository_id)
              | .id] | max // empty')
          [ -z "$run" ] || gh run download "$run" --name merged-ledger --dir "$LEDGER"
      - run: mkdir -p "$LEDGER" && touch "$LEDGER/exists"
      - uses: actions/upload-artifact@v4
        with:
          name: ledger
          path: ${{ env.LEDGER }}
          overwrite: true

  parts:
    needs: ledger
    strategy:
      fail-fast: false
      matrix:
        job: [1, 2, 3, 4, 5, 6]
    runs-on: ubuntu-24.04
    # Debian, because some tests compare guests with the host's own packages.
    container:
      image: rust:1.100-bookworm
      # Some parts create namespaces and mount file systems.
      options: --privileged
    timeout-minutes: 350
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          # Some parts build the released commits.
          fetch-depth: 0
      - uses: actions/checkout@v4
        with:
          repository: kdl-org/kdl
          path: target/kdl
      - uses: actions/checkout@v4
        with:
          repository: toml-lang/toml-test
          path: target/toml-test
      - uses: actions/download-artifact@v4
        with:
          name: ledger
          path: ${{ env.LEDGER }}
      - uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/chaosrun
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('Cargo.lock', 'guests/kernel/**', 'guests/workload/Cargo.lock') }}
          restore-keys: ci-
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The part `bugs` puts it into an image.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Install the tools without which parts are skipped
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          .ci/install python3-pip
          python3 -m pip install --break-system-packages 'podman-compose==1.6.*'
          micromamba create --yes --quiet --prefix /opt/compose --channel conda-forge docker-compose
          ln -s /opt/compose/bin/docker-compose /usr/local/bin
      # The KVM engine is tested only under emulation so far; see docs/KVM.md. This is the container's node.
      - run: rm -f /dev/kvm
      - name: Run this job's parts
        # Exit code 5 means that some parts have to wait for the next night.
        run: |
          export CHAOSRUN_KDL_SUITE=$PWD/target/kdl/tests/test_cases CHAOSRUN_TOML_SUITE=$PWD/target/toml-test/tests
          touch target/started
          .ci/nightly --ledger "$LEDGER" --partition ${{ matrix.job }}/${{ strategy.job-total }} --budget 320 ||
            (($? == 5))
      - name: Keep only the records that this job wrote
        if: always()
        run: |
          mkdir -p "$LEDGER"
          [[ -e target/started ]] || touch target/started
          find "$LEDGER" -type f ! -newer target/started -delete
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ledger-${{ matrix.job }}
          path: ${{ env.LEDGER }}
          overwrite: true

  status:
    needs: parts
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: ledger
          path: ${{ env.LEDGER }}
      - uses: actions/download-artifact@v4
        with:
          pattern: ledger-*
          merge-multiple: true
          path: ${{ env.LEDGER }}
      - uses: actions/upload-artifact@v4
        with:
          name: merged-ledger
          path: ${{ env.LEDGER }}
          overwrite: true
      - run: .ci/nightly --ledger "$LEDGER" --status
