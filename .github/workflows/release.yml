# For a tag such as v1.2.3: runs CI and every part of `.ci/nightly --all`, and only then publishes the image and both packages.
# CONTRIBUTING.md#before-the-first-release lists what a maintainer has to supply. The first two jobs check that list.
# "Re-run failed jobs" continues a release, and doesn't publish anything twice.
#
# A job that has credentials or write access runs no code from the repository or its dependencies.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      image: ${{ steps.check.outputs.image }}
      registry: ${{ steps.check.outputs.registry }}
    steps:
      - name: Check that the repository is public
        if: ${{ github.event.repository.visibility != 'public' }}
        run: |
          echo "::error::npm records provenance only for a public repository; make this one public"
          exit 1
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          # A release must not depend on what another run left in a cache.
          package-manager-cache: false
      - id: check
        run: npm run release -- check --tag "$GITHUB_REF_NAME" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      # Otherwise a moved tag would replace the version's image, while npm keeps its earlier packages.
      - name: Check that npm has both names, and doesn't have this version
        run: |
          for name in quorate @quorate/client; do
            if ! versions=$(npm view "$name" versions --json); then
              echo "::error::npm has no package $name; see CONTRIBUTING.md#before-the-first-release"
              exit 1
            fi
            if grep --quiet --fixed-strings "\"${GITHUB_REF_NAME#v}\"" <<< "$versions"; then
              echo "::error::$name ${GITHUB_REF_NAME#v} is already published; re-run only the failed jobs, or use a new version"
              exit 1
            fi
          done

  credentials:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    environment: release
    permissions: {}
    env:
      REGISTRY: ${{ needs.check.outputs.registry }}
      REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
      REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
    steps:
      - name: Check that the secrets exist
        run: |
          status=0
          for name in REGISTRY_USERNAME REGISTRY_PASSWORD; do
            [ -z "${!name}" ] || continue
            echo "::error::the environment 'release' has no secret $name; see CONTRIBUTING.md#before-the-first-release"
            status=1
          done
          exit "$status"
      - name: Check that the image's registry accepts REGISTRY_USERNAME and REGISTRY_PASSWORD
        run: docker login --username "$REGISTRY_USERNAME" --password-stdin "$REGISTRY" <<< "$REGISTRY_PASSWORD"

  # This also builds and tests the image.
  ci:
    needs: credentials
    uses: ./.github/workflows/ci.yml

  nightly:
    needs: credentials
    uses: ./.github/workflows/nightly.yml
    with:
      all: true

  build:
    needs: credentials
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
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

  # The image goes first, because it can be withdrawn, while npm never accepts a version again.
  publish-image:
    needs: [check, ci, nightly, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: image
      - id: push
        run: |
          docker login --username "$REGISTRY_USERNAME" --password-stdin "$REGISTRY" <<< "$REGISTRY_PASSWORD"
          docker load --input image.tar
          tagged="$IMAGE:${GITHUB_REF_NAME#v}"
          docker tag quorate "$tagged"
          docker push "$tagged" | tee pushed
          digest=$(grep --only-matching --perl-regexp 'digest: \Ksha256:\w+' pushed)
          echo "digest=$digest" >> "$GITHUB_OUTPUT"
        env:
          IMAGE: ${{ needs.check.outputs.image }}
          REGISTRY: ${{ needs.check.outputs.registry }}
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ needs.check.outputs.image }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true

  publish-packages:
    needs: publish-image
    strategy:
      fail-fast: false
      matrix:
        archive: [quorate, quorate-client]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@v6
        with:
          node-version: '26'
          package-manager-cache: false
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      # npm trusts this workflow, so there is no token. An earlier attempt may have failed after its upload was accepted.
      - run: |
          file="./$ARCHIVE-${GITHUB_REF_NAME#v}.tgz"
          id=$(tar -xOzf "$file" package/package.json | jq --raw-output '.name + "@" + .version')
          integrity="sha512-$(openssl dgst -sha512 -binary "$file" | base64 --wrap=0)"
          [ "$(npm view "$id" dist.integrity || true)" != "$integrity" ] || exit 0
          npm publish "$file" --provenance --access public --tag "$CHANNEL" --ignore-scripts
        env:
          ARCHIVE: ${{ matrix.archive }}
          CHANNEL: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}

  # A maintainer reviews the notes, and publishes the draft.
  draft:
    needs: publish-packages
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
