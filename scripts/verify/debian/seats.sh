#!/bin/sh
# seats.sh PROGRAM runs the README's app, and compares the responses to its requests with the README.
set -eu
cd "$(mktemp -d)"
mkdir seats
awk '/Save this as `seats/ { n = split($0, parts, "`"); file = parts[n - 1] }
    /^```/ { is_code = !is_code; if (!is_code) file = ""; next }
    is_code && file { print >file }' /release/README.md
awk '/^```/ { is_shown = $0 == "```console"; next } is_shown' /release/README.md >expected
grep -q '^\$ curl' expected

"$1" dev seats >log 2>&1 &
dev=$!
trap 'kill $dev; wait $dev || :' EXIT
for port in 9091 9092 9093; do
    curl -fs -o ready --retry 60 --retry-delay 1 --retry-all-errors "127.0.0.1:$port/readyz" || { cat log && exit 1; }
done
sed -n 's/^\$ //p' expected | while read -r request; do
    printf '$ %s\n%s\n' "$request" "$(eval "$request -s")"
done | diff expected -
echo "$1 runs the README's app: $("$1" version)"
