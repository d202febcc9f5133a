#!/bin/bash
# Builds the Lua engine: Lua 5.1 with the libraries of Redis 7.0, changed by redis-lua.patch, and the files beside this one.
# Writes it as the module src/adapters/lua/engine-code.ts. Run it only when one of these files has changed, and read
# docs/decisions/0041-scripts.md first: all replicas must run the same engine.
#
# Needs Debian 12 with: clang lld wasi-libc libclang-rt-dev-wasm32 patch git wabt. The sources are those of Debian's package `redis`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

mkdir -p "$work/apt/lists/partial"
echo 'deb-src http://deb.debian.org/debian bookworm main' > "$work/apt/sources.list"
options=(-o "Dir::Etc::sourcelist=$work/apt/sources.list" -o Dir::Etc::sourceparts=/dev/null -o "Dir::State::lists=$work/apt/lists")
cd "$work"
apt-get "${options[@]}" -qq update
apt-get "${options[@]}" -qq source --download-only redis 2> /dev/null
echo '4b1dc4ee6d622a09fff9c6777191209750fb5e5a725ef78ea012d6eef4c22982  redis_7.0.15.orig.tar.gz' | sha256sum --check --quiet
tar xzf redis_7.0.15.orig.tar.gz redis-7.0.15/deps/lua
sources=$work/redis-7.0.15/deps/lua/src
# Debian's fixes of the vulnerabilities that were found in this code after the release.
tar xf redis_7.0.15-*.debian.tar.xz debian/patches
for fix in 0001-Apply-security-fixes-for-CVEs-1113 CVE-2025-46817 CVE-2025-46819 CVE-2025-49844; do
  git -C redis-7.0.15 apply --include='deps/lua/*' "$work/debian/patches/$fix.patch"
done
patch --quiet -d "$sources" -p1 < "$here/redis-lua.patch"

files=()
for name in lapi lcode ldebug ldo ldump lfunc lgc llex lmem lobject lopcodes lparser lstate lstring ltable ltm lundump lvm \
  lzio lauxlib lbaselib lmathlib lstrlib ltablib lua_cjson lua_struct lua_cmsgpack lua_bit strbuf fpconv; do
  files+=("$sources/$name.c")
done
# -fwrapv: Lua looks for overflows after they happened, and the compiler would remove these checks.
clang --target=wasm32-wasi -mexec-model=reactor -O2 -fwrapv -DNDEBUG -DENABLE_CJSON_GLOBAL -DREDIS_STATIC= -DLUA_ANSI \
  -I "$here" -I "$sources" -include standard-output.h -w -ffunction-sections -fdata-sections \
  -Wl,--gc-sections,--strip-all,--stack-first,-z,stack-size=1048576 \
  -Wl,--export=__stack_pointer,--export-table,--initial-memory=33554432,--max-memory=33554432 \
  "${files[@]}" "$here"/*.c -lm -o "$work/engine.wasm"
wasm2wat engine.wasm | node "$here/count-loops.mjs" > counted.wat
wat2wasm counted.wat -o counted.wasm
node "$here/write-module.mjs" "$work/counted.wasm"
