#!/bin/sh
# rclone 1.60.1 (Debian 12): `copyto` exits with 0 without copying, if a WebDAV remote has a file of the same size.
#
# One would guess that `copyto` of one named file behaves like cp. But it first compares the two files, and a generic
# WebDAV server offers neither checksums nor times that rclone could set. Only the size is left, so a small file with
# fixed-width content, such as a counter or an id, can be written just once. Nothing is printed. With --ignore-times the
# file is copied. rclone 1.73.3 does the same.
#
# Seen:
#     after copying bbb over aaa: aaa
#     after copying it with --ignore-times: bbb
#
# Needs Debian's mirrors and a free port of 127.0.0.1. All is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
cd "$folder"
apt-get -qq -o APT::Sandbox::User=root download 'rclone=1.60.1+dfsg-2*'
dpkg-deb -x rclone_*.deb .
export PATH="$folder/usr/bin:$PATH" RCLONE_CONFIG="$folder/config"
rclone version | grep 'v1\.60\.1'
mkdir served
: >config
rclone serve webdav served --addr 127.0.0.1:0 2>log &
server=$!
trap 'kill "$server"; wait; rm -rf "$folder"' EXIT
until url=$(grep -o 'http://127.0.0.1:[0-9]*' log); do
    kill -0 "$server"
    sleep 0.1
done
printf '[far]\ntype = webdav\nurl = %s\n' "$url" >config

echo aaa >value
rclone copyto value far:value
sleep 2 # The new file is clearly younger than the remote one.
echo bbb >value
rclone copyto value far:value
echo "after copying bbb over aaa: $(cat served/value)" | tee output
rclone copyto --ignore-times value far:value
echo "after copying it with --ignore-times: $(cat served/value)" | tee -a output
grep -q 'over aaa: aaa' output && grep -q 'times: bbb' output
