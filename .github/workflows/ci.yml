# Tests every pull request and every commit on main. The release workflow runs it too.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    name: Tests on ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          cache: npm
      - run: npm run e2e -- smoke
      - run: npm test
        if: ${{ !cancelled() }}

  all:
    name: Checks and tests
    runs-on: ubuntu-24.04
    # .ci/run installs the tools that tests need from Debian, which requires root. It fails if a test is skipped, and
    # some tests mount a small file system or drop packets, which requires a privileged container.
    container:
      image: node:26-bookworm
      options: --init --privileged
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The checkout belongs to the runner's user, so Git would refuse to read it as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # .ci/run uses micromamba to install the tools that Debian doesn't have, such as Helm.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: test-times
          path: build/test-times.tsv

  clients:
    name: Client package on Bun and Deno
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          cache: npm
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version: 1.3.11
      - uses: denoland/setup-deno@v2
        with:
          deno-version: 2.8.0
      - run: npm run e2e -- smoke --client bun deno

  image:
    name: Image and compose file
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker compose up --build --detach
      - name: Write through one node and read through another
        run: |
          for port in 7700 7701 7702; do
            curl --fail --retry 60 --retry-delay 2 --retry-all-errors "http://127.0.0.1:$port/readyz"
          done
          docker compose exec -T n1 quorate set greeting hello
          test "$(docker compose exec -T n2 quorate get greeting)" = hello
      - run: docker compose logs
        if: failure()
      # The release workflow publishes the image that was tested here.
      - run: docker save --output image.tar quorate
        if: github.ref_type == 'tag'
      - uses: actions/upload-artifact@v7
        if: github.ref_type == 'tag'
        with:
          name: image
          path: image.tar
          if-no-files-found: error
