#!/bin/bash
# Runs collections.txt on a server, and prints each key with its DUMP in Base64:  make-payloads.sh SERVER_PROGRAM > NAME.payloads
# TEXT_N stands for N letters, and WORDS_N for N distinct words.
set -eu
folder=$(mktemp -d)
(exec -a redis-server "$1" --port 0 --unixsocket "$folder/socket" --dir "$folder" --save '' --list-max-ziplist-size 100 >/dev/null) &
cli() { redis-cli -s "$folder/socket" "$@"; }
until cli ping >/dev/null 2>&1; do sleep 0.1; done
perl -pe 's/TEXT_(\d+)/"x" x $1/ge; s/WORDS_(\d+)/join " ", map "w$_", 1..$1/ge' "$(dirname "$0")/collections.txt" | cli >/dev/null
for key in $(cli keys '*' | sort); do echo "$key $(cli dump "$key" | head -c -1 | base64 -w0)"; done
cli shutdown nosave
wait
rm -r "$folder"
