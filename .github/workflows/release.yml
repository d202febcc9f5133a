# For a tag such as v1.2.3: runs CI, builds and tests the release files, and attaches them to a draft release.
# It publishes no package, image or chart. A maintainer reviews the draft and publishes it.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          # A release must not depend on what another run left in a cache.
          package-manager-cache: false
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      # Without redis-cli, the release would skip the README's commands that use it.
      - run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends redis-tools
      - run: npm run release -- --require-audit --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: build/release/
          if-no-files-found: error

  # Only this job can write to the repository, so it runs no code from the repository or its dependencies.
  draft:
    needs: [ci, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" ./* --draft --verify-tag --generate-notes
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
