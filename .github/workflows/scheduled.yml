# The tests that take too long for each change. scripts/README.md describes the tools.
name: scheduled

on:
  schedule:
    - cron: "23 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: deep
            command: MOONCLAVE_DEPTH=deep .ci/run
            gcc: true
          - name: sanitizers
            command: make asan
            gcc: true
          - name: coverage
            command: make coverage
          - name: fuzz
            command: make fuzz MINUTES=60
          - name: seeds
            command: make seeds MINUTES=60
          - name: endurance
            command: scripts/verify/cluster/run endurance minutes=120
          - name: archive
            command: scripts/verify/cluster/run archive minutes=60
          - name: calls
            command: scripts/verify/cluster/run calls
          - name: degraded
            command: scripts/verify/degraded/run all
          - name: leases
            command: scripts/verify/leases/run
          - name: routine
            command: scripts/verify/cluster/run routine
          - name: salvage
            command: scripts/verify/salvage 200
          - name: btrfs
            command: apt-get install -y --no-install-recommends kmod && scripts/verify/btrfs 10
          - name: generators
            command: scripts/verify/generators/run
            micromamba: true
          - name: sqlite
            command: scripts/verify/sqlite/run
            micromamba: true
    container:
      image: debian:12
      # Some specs kill a process with children, and expect init to reap them. Namespaces, mounts
      # and the leak sanitizer need privileges. The fuzzers keep their nodes' data in /dev/shm.
      options: --init --privileged --shm-size=2g
      volumes:
        - /tmp # A node whose data is on the container's overlay is not healthy.
        - /lib/modules:/lib/modules:ro # For the module of btrfs.
    defaults:
      run:
        shell: bash # With this setting, a pipe fails if any of its commands does.
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The upgrade specs build an earlier release from its commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: scripts/deps --all
      - if: matrix.micromamba || matrix.gcc
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The sanitizers need GCC 16, which Debian 12 lacks. The other jobs build with its clang-22.
      - if: matrix.gcc
        run: |
          prefix=/usr/local/gcc-16
          micromamba create -qy -p $prefix -c conda-forge gxx_impl_linux-64=16
          for name in cc gcc; do
            printf '#!/bin/sh\nexec %s --sysroot=/ "$@"\n' $prefix/bin/x86_64-conda-linux-gnu-gcc >/usr/local/bin/$name
            chmod +x /usr/local/bin/$name
          done
      - run: make -s -j"$(nproc)" all natives
      - run: (${{ matrix.command }}) 2>&1 | tee build/output.log

      # The output has the seeds of failures. A fuzzer leaves its input as TARGET-KIND-HASH.
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}
          if-no-files-found: ignore
          path: |
            build/output.log
            build/fuzz/*.log
            build/fuzz/*-*-*
            /tmp/moonclave-spec-*/*.log
