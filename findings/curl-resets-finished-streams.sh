#!/bin/sh
# curl 7.88.1 with nghttp2 1.52.0 (Debian 12): after a complete HTTP/2 response that has no
# content-length, curl sends RST_STREAM, although the stream is already closed. A server that limits
# the rate of resets counts these too, and closes a busy connection. The last stream's reset
# does not reach the server when curl exits.
#
#   3 responses, 2 resets
#
# Needs openssl, and the port 18443 of 127.0.0.1.
set -eu
folder=$(mktemp -d)
trap 'kill ${server-} 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq curl=7.88.1-10+deb12u15 libcurl4=7.88.1-10+deb12u15 \
    libnghttp2-14=1.52.0-1+deb12u3 nghttp2-server=1.52.0-1+deb12u3 \
    libev4=1:4.33-1 libjemalloc2=5.3.0-1 libc-ares2=1.18.1-3
for package in *.deb; do dpkg-deb -x "$package" .; done
LD_LIBRARY_PATH=$(echo "$folder"/usr/lib/*-linux-gnu)
export LD_LIBRARY_PATH

openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out certificate.pem \
    -subj /CN=server -addext subjectAltName=IP:127.0.0.1 2>/dev/null
echo text >page
usr/sbin/nghttpd --verbose --no-content-length --address=127.0.0.1 18443 key.pem certificate.pem \
    >log 2>&1 &
server=$!
sleep 2

url=https://127.0.0.1:18443/page
usr/bin/curl -sS --noproxy '*' --cacert certificate.pem $url $url $url >responses
sleep 1
seen="$(grep -c text responses) responses, $(grep -c 'recv RST_STREAM' log) resets"
echo "$seen"
[ "$seen" = "3 responses, 2 resets" ]
