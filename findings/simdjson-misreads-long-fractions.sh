#!/bin/sh
# simdjson 3.0.1 (Debian 12): On-Demand's get_double returns a wrong value, and no error, for a number that begins with
# "0." and has more than 19 significant digits. The DOM interface reads the same text correctly, and so does 4.6.11.
#
# Seen:
#     on demand: 1.09625e-07
#     dom: 0.123457
#
# Needs Debian's mirrors and a C++ compiler. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download 'libsimdjson-dev=3.0.1-*' 'libsimdjson14=3.0.1-*'
for package in *.deb; do dpkg-deb -x "$package" .; done
libraries=$(echo "$PWD"/usr/lib/*-linux-gnu)
c++ -std=c++17 -x c++ -o read - -Iusr/include -L"$libraries" -Wl,-rpath,"$libraries" -lsimdjson <<'CPP'
#include <cstdio>
#include <simdjson.h>
int main()
{
    const simdjson::padded_string text(std::string("[0.1234567890123456789012345]"));
    simdjson::ondemand::parser lazy;
    simdjson::dom::parser whole;
    simdjson::ondemand::document document = lazy.iterate(text);
    std::printf("on demand: %g\n", double(document.at(0).get_double()));
    std::printf("dom: %g\n", double(whole.parse(text).at(0).get_double()));
}
CPP
./read | tee seen
grep -qx 'dom: 0.123457' seen && ! grep -qx 'on demand: 0.123457' seen
