#!/bin/sh
# xxHash 0.8.1 (Debian 12): XXH3 gives short, similar keys the same 64-bit hash under neighbouring seeds.
#
# One would guess that each seed selects an unrelated function, so that a depth or a table number can serve as a seed.
# But for up to three bytes, XXH3 combines the seed with the bytes before it mixes them. A small change of the seed then
# equals a small change of the key. Seeds that are far apart avoid this.
#
# Seen, for the keys "k00" to "k99" under the seeds 1 and 2, and then under 1 and 2 times a large odd number:
#     near seeds: 100 equal hashes
#     far seeds: 0 equal hashes
#
# Needs Debian's mirrors and gcc. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download libxxhash-dev=0.8.1-1
dpkg-deb -x libxxhash-dev_*.deb .
cat >seeds.c <<'C'
#define XXH_INLINE_ALL
#include <stdio.h>
#include <xxhash.h>

static XXH64_hash_t hash(int number, XXH64_hash_t seed)
{
    char key[] = {'k', (char)('0' + number / 10), (char)('0' + number % 10)};
    return XXH3_64bits_withSeed(key, sizeof key, seed);
}

static int equal_hashes(XXH64_hash_t step)
{
    int count = 0;
    for (int a = 0; a < 100; a++)
        for (int b = 0; b < 100; b++) count += hash(a, step) == hash(b, 2 * step);
    return count;
}

int main(void)
{
    printf("xxHash %u\n", XXH_versionNumber());
    printf("near seeds: %d equal hashes\n", equal_hashes(1));
    printf("far seeds: %d equal hashes\n", equal_hashes(0xc2b2ae3d27d4eb4fu));
}
C
gcc -Iusr/include -o seeds seeds.c
./seeds | tee output
grep -q 'near seeds: 100 equal' output && grep -q 'far seeds: 0 equal' output
