# Runs each part of .ci/nightly on its own machine. "Re-run failed jobs" continues a run, with the same seed.
# The release workflow runs it too, with every long run.
name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
    inputs:
      all:
        description: Include every long run
        type: boolean
        default: false
  workflow_call:
    inputs:
      all:
        type: boolean
        required: true

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
      seed: ${{ steps.list.outputs.seed }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          cache: npm
      # No progress is saved between the workflow's runs, so their number selects the long runs.
      - id: list
        run: |
          if [ "$ALL" = true ]; then tier=(--all); else tier=(--turn "$GITHUB_RUN_NUMBER"); fi
          parts=$(.ci/nightly --list "${tier[@]}" | jq --raw-input . | jq --slurp --compact-output .)
          echo "parts=$parts" >> "$GITHUB_OUTPUT"
          echo "seed=$((GITHUB_RUN_ID % 1000000000))" >> "$GITHUB_OUTPUT"
        env:
          ALL: ${{ inputs.all }}

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    # ci.yml explains the container and the setup steps.
    container:
      image: node:26-bookworm
      # Without /dev, the container wouldn't see the loop devices that the power cuts create.
      options: --init --privileged --volume /dev:/dev
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The performance guard and the upgrade run build older commits.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/nightly --directory /tmp/nightly "$PART"
        env:
          PART: ${{ matrix.part }}
          QUORATE_TEST_SEED: ${{ needs.list.outputs.seed }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: ${{ matrix.part }}
          path: /tmp/nightly/logs/
          if-no-files-found: ignore

  # In its container, the part `containers` has to use Podman. This job runs the same checks with the runner's Docker engine.
  docker:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          cache: npm
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: |
          . .ci/tools.sh
          PATH="$(from_conda_forge "$GRPCURL"):$PATH"
          npm run e2e -- containers
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: docker
          path: data/
          if-no-files-found: ignore
