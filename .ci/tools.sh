# shellcheck shell=sh
# Installs the tools that tests need. .ci/run, .ci/nightly and .ci/runtimes source this file from the repository's root.
# Debian's packages need root, and conda-forge's need micromamba. If a tool is still missing afterward, the run fails.

# Each entry is PACKAGE:PROGRAM, PACKAGE:/PATH or PACKAGE:python:MODULE. The redis-server package isn't needed, because
# redis-tools contains the same binary (test/differential/servers.ts).
DEBIAN_FOR_CI='strace:strace redis-tools:redis-cli lz4:lz4 faketime:faketime nftables:nft chromium:chromium zsh:zsh fish:fish
  curl:curl jq:jq openssl:openssl procps:ps prometheus:promtool prometheus-redis-exporter:prometheus-redis-exporter
  protobuf-compiler:protoc protobuf-compiler-grpc:grpc_python_plugin python3-grpcio:python:grpc
  python3-protobuf:python:google.protobuf python3-redis:python:redis python3-celery:python:celery python3-rq:python:rq
  ruby-sidekiq:sidekiq'
DEBIAN_FOR_GO='golang-go:go protoc-gen-go:protoc-gen-go protoc-gen-go-grpc:protoc-gen-go-grpc
  golang-github-golang-protobuf-1-5-dev:/usr/share/gocode/src/github.com/golang/protobuf/proto/registry.go
  golang-google-protobuf-dev:/usr/share/gocode/src/google.golang.org/protobuf
  golang-google-grpc-dev:/usr/share/gocode/src/google.golang.org/grpc'
DEBIAN_FOR_NIGHTLY="iproute2:ip systemd:systemd-analyze $DEBIAN_FOR_GO"
# Only one nightly part needs each of these, and it is skipped without them.
DEBIAN_FOR_CONTAINERS='podman:podman buildah:buildah crun:crun netavark:/usr/lib/podman/netavark
  aardvark-dns:/usr/lib/podman/aardvark-dns iptables:iptables debootstrap:debootstrap'
DEBIAN_FOR_POWER_CUTS='e2fsprogs:mkfs.ext4 xfsprogs:mkfs.xfs'
GRPCURL=grpcurl=1.9.3
# Each entry is PACKAGE=VERSION:PROGRAM.
CONDA_FOR_CI="seaweedfs=4.18:weed kubernetes-helm=4.2.0:helm actionlint=1.7.12:actionlint $GRPCURL:grpcurl"
CONDA_FOR_NIGHTLY='kubernetes-server=1.34.3:kube-apiserver etcd=3.4.16:etcd'
# Debian's Redis has programs with the same names, so these aren't added to PATH (test/differential/servers.ts).
REDIS=redis-server=8.8.0
VALKEY=valkey-server=9.1.0
# Debian lacks this Python package. It comes with its own Python and protoc, which aren't added to PATH either.
GRPC_PYTHON=grpcio-status=1.82.1
COMPOSE=docker-compose=5.5.1
LIBRARIES=test/libraries

# Runs an installation up to three times, because any request to a registry may fail. Only a failure prints its output.
retry() {
  for attempt in 1 2 3; do
    output=$("$@" 2>&1) && return
    printf '%s\nci: attempt %s of 3 failed: %s\n' "$output" "$attempt" "$*" >&2
    [ "$attempt" = 3 ] || sleep $((attempt * 10))
  done
  return 1
}

# Prints the packages of the entries that aren't installed.
missing_packages() {
  for entry in "$@"; do
    case $entry in
      *:python:*) /usr/bin/python3 -c "import ${entry##*:}" ;;
      *:/*) test -e "${entry#*:}" ;;
      *) command -v "${entry##*:}" ;;
    esac >/dev/null 2>&1 || printf '%s ' "${entry%%:*}"
  done
}

# `--force-unsafe-io` skips an fsync for each installed file.
apt_install() {
  apt-get update &&
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@"
}

from_debian() {
  missing=$(missing_packages "$@")
  if [ -n "$missing" ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    # shellcheck disable=SC2086
    retry apt_install $missing || true
    missing=$(missing_packages "$@")
  fi
  [ -z "$missing" ] || { echo "ci: tools are missing; as root, run: apt-get install $missing" >&2; return 1; }
}

conda_install() {
  rm -rf "$1" && micromamba create -y -q -p "$1" -c conda-forge "$2" && touch "$1/installed"
}

# Installs PACKAGE=VERSION unless an earlier run did, and prints the directory of its programs.
from_conda_forge() {
  prefix="${TMPDIR:-/tmp}/quorate-${1%=*}-${1#*=}"
  if [ ! -e "$prefix/installed" ] && ! { command -v micromamba >/dev/null && retry conda_install "$prefix" "$1"; }; then
    echo "ci: $1 could not be installed; check that micromamba is on PATH, and that it can reach conda-forge" >&2
    return 1
  fi
  echo "$prefix/bin"
}

# Installs the packages of test/libraries, unless an earlier run installed them from the same lock file.
install_libraries() {
  lock=$LIBRARIES/package-lock.json installed=$LIBRARIES/node_modules/.installed-lock.json
  cmp -s "$lock" "$installed" && return
  npm ci --prefix "$LIBRARIES" --ignore-scripts --no-audit --no-fund && cp "$lock" "$installed"
}

# These two functions don't fail, because the part itself says what is still missing.
install_container_tools() {
  # shellcheck disable=SC2086
  docker version >/dev/null 2>&1 || from_debian $DEBIAN_FOR_CONTAINERS || true
  if programs=$(from_conda_forge "$COMPOSE"); then PATH="$programs:$PATH"; fi
}

install_power_cut_tools() {
  # shellcheck disable=SC2086
  from_debian $DEBIAN_FOR_POWER_CUTS || true
}

# Installs the npm packages and the tools for `ci` or for `nightly`, and makes a skipped test count as a failure.
install_tools() {
  debian=$DEBIAN_FOR_CI conda=$CONDA_FOR_CI
  [ "$1" = ci ] || debian="$debian $DEBIAN_FOR_NIGHTLY" conda="$conda $CONDA_FOR_NIGHTLY"
  node scripts/setup.mjs &
  installers=$!
  retry install_libraries &
  installers="$installers $!"
  # shellcheck disable=SC2086
  from_debian $debian &
  installers="$installers $!"
  is_complete=true
  for entry in $conda; do
    command -v "${entry#*:}" >/dev/null && continue
    if programs=$(from_conda_forge "${entry%:*}"); then PATH="$PATH:$programs"; else is_complete=false; fi
  done
  [ -n "${QUORATE_TEST_REDIS:-}" ] ||
    QUORATE_TEST_REDIS=$(from_conda_forge "$REDIS")/redis-server || is_complete=false
  [ -n "${QUORATE_TEST_VALKEY:-}" ] || QUORATE_TEST_VALKEY=$(from_conda_forge "$VALKEY")/valkey-server || is_complete=false
  [ "$1" = ci ] || [ -n "${QUORATE_TEST_GRPC_PYTHON:-}" ] ||
    QUORATE_TEST_GRPC_PYTHON=$(from_conda_forge "$GRPC_PYTHON") || is_complete=false
  for installer in $installers; do wait "$installer" || is_complete=false; done
  $is_complete || { echo "ci: FAILED: not every tool could be installed; see the messages above" >&2; return 1; }
  export PATH QUORATE_TEST_REDIS QUORATE_TEST_VALKEY QUORATE_TEST_GRPC_PYTHON QUORATE_TEST_SKIPS=fail
}
