# Common development tasks. Without `just`, run the lines in a shell from the repository root.
# CI runs `.ci/run`, which does not use this file.

# List the recipes.
list:
    @just --list --unsorted

# Check formatting and run clippy.
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --release -- -D warnings

# Run the default tier, or those that the cargo arguments select: `just test -p chaosrun-vmm`.
test *which='--workspace':
    cargo t {{ which }}

# Check file sizes, wording, layering and unused items.
tidy:
    cargo t --test tidy

# Run everything that must pass before a change is merged.
ci:
    .ci/run

# Run the long checks, or some of them: `just nightly --budget 60 releases`.
nightly *arguments:
    .ci/nightly {{ arguments }}

# Build a Debian package and a tarball in target/package.
package:
    .ci/package

# Benchmark the engines, checkers and snapshots. Use an otherwise idle machine.
bench:
    cargo bench --bench engines --bench engine --bench property --bench snapshot

# Run the named fuzz targets, or all of them. `--help` lists the options.
fuzz *arguments:
    PYTHONPATH=.ci python3 -m nightly_parts.fuzz {{ arguments }}

# Fuzz the JIT against the interpreter for this many seconds of CPU time.
hunt seconds='7200':
    CHAOSRUN_HUNT_SECONDS={{ seconds }} cargo test-system -- jit_fuzz --ignored --nocapture

# Regenerate the schemas and the references in docs/SCENARIOS.md, docs/COMMANDS.md and docs/COMPATIBILITY.md.
docs:
    cargo run --release -- schema --write schemas
    CHAOSRUN_WRITE_DOCS=1 cargo test --release --test scenario reference
    CHAOSRUN_WRITE_DOCS=1 cargo test --release -p chaosrun --lib command_reference
    CHAOSRUN_WRITE_DOCS=1 cargo test --release --test rules

# Regenerate the golden results of the CPU and the unreleased machine model. Say in the commit why they changed.
golden:
    CHAOSRUN_WRITE_GOLDEN=1 cargo test-system golden::
    CHAOSRUN_WRITE_GOLDEN=1 cargo test --release --test integration golden:: -- --include-ignored --skip release_does
