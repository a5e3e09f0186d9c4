#!/bin/sh
# glibc 2.36 (Debian 12): "%#g" drops its trailing zeros when rounding carries a number over into the exponent form.
#
# C says that with # "trailing zeros are not removed", so 999999.5 and 1000000 should print alike.
#
# Seen:
#     999999.5: 1.e+06
#     1000000:  1.00000e+06
#
# Needs Debian's mirrors and a C compiler. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download 'libc6=2.36-*'
dpkg-deb -x libc6_*.deb .
cc -x c -o print - <<'C'
#include <stdio.h>
int main(void) { printf("999999.5: %#g\n1000000:  %#g\n", 999999.5, 1000000.0); }
C
lib/*/ld-linux*.so.? --library-path lib/*-linux-gnu ./print | tee seen
grep -qF ' 1.e+06' seen && grep -qF ' 1.00000e+06' seen
