# Runs scenarios in a job of GitHub's: installs the chaosrun of this version, keeps what it has built, shows what fails
# at its line, and leaves the reports as an artifact. docs/CI.md has an example.
name: chaosrun
description: Runs scenarios of chaosrun, and keeps what they leave
inputs:
  scenarios:
    description: Files of scenarios, and folders that are searched for them
    default: .
  arguments:
    description: More arguments, as `chaosrun run --help` has them
    default: ''
  artifact:
    description: What the artifact with the reports is called
    default: chaosrun
runs:
  using: composite
  steps:
    # The sources identify the version: a branch name does not, and inside `with:` github.action_ref is
    # that of the nested action.
    - id: version
      shell: bash
      run: |
        cd "$GITHUB_ACTION_PATH/../../.."
        hash=$(find Cargo.* guests/init runner sdk vmm -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum)
        echo "hash=${hash:0:16}" >> "$GITHUB_OUTPUT"
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/chaosrun
          ~/.cargo/bin/chaosrun
        key: chaosrun-${{ steps.version.outputs.hash }}-${{ github.run_id }}
        restore-keys: chaosrun-${{ steps.version.outputs.hash }}-
    # All of the repository is there, at the version that the workflow names.
    - shell: bash
      run: command -v chaosrun || cargo install --locked --path "$GITHUB_ACTION_PATH/../../../runner"
    - shell: bash
      env:
        SCENARIOS: ${{ inputs.scenarios }}
        ARGUMENTS: ${{ inputs.arguments }}
      run: chaosrun $SCENARIOS --message-format github $ARGUMENTS
    - uses: actions/upload-artifact@v4
      if: always()
      with:
        name: ${{ inputs.artifact }}
        path: chaosrun-out
