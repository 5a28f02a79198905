name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: swift:6.3-bookworm
      # Tests mount tmpfs, FUSE and ext4 on a loop device. Their stores need a volume, because they warn of overlayfs.
      options: --privileged --init --shm-size 4g --volume /tmp
    steps:
      - uses: actions/checkout@v5
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory '*'
      - run: .ci/run
        env:
          # These runners have four cores, and so have time for more cases.
          HOLDFAST_LARGE_SAMPLE: "1"

  # Each of these packages needs a build of its own, for which .ci/run has no time.
  packages:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: swift:6.3-bookworm
      options: --privileged --init --shm-size 4g --volume /tmp
    strategy:
      fail-fast: false
      matrix:
        command:
          - Tools/counts --library
          - Examples/Orders/run
          - Examples/Profiles/run && Examples/Profiles/run --postgres
          - Examples/Libraft/run
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory '*'
      - run: ${{ matrix.command }}

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: swift:6.3-bookworm
      options: --privileged --init --shm-size 4g --volume /tmp
    strategy:
      fail-fast: false
      matrix:
        command:
          - Tools/test --all
          # One job could reach its time limit every night, and never get to the last runs.
          - Tools/test --long '^[A-B]'
          - Tools/test --long '^[C-H]'
          - Tools/test --long '^[^A-H]'
          - Tools/test --sanitizers
          - Tools/reference.py
          - Tests/Simulation/run --seed "${HOLDFAST_SEED}000000" --seconds 3600
          - Tests/Histories/run --setup local --seconds 3600 --jobs 4
          - Tests/Histories/run --setup replicas --seconds 3600 --jobs 4
          # This also builds all tests without the trait Etcd, which .ci/run does not.
          - Tools/test && Tools/build-tests && HOLDFAST_SEED=0 Tests/RegionFailoverTests/mutants.py
          # The first command installs the servers and the Python modules that the mutants need.
          - Tools/test --integration HeadTests && HOLDFAST_SEED=0 Tests/mutants.py --etcd
    env:
      HOLDFAST_SEED: ${{ github.run_number }}
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory '*'
      - run: ${{ matrix.command }}

  upgrade:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: Rolling upgrade from the previous release
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: swift:6.3-bookworm
      options: --init --volume /tmp
    env:
      # Release 2.0.0.
      PREVIOUS_RELEASE: f68b535e
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests build the previous release from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory '*'
      - run: Tools/prepare liblmdb-dev libzstd-dev libxxhash-dev pkg-config python3 etcd-server etcd-client
      - run: Tests/Compatibility/Replication/upgrade_replicas.py --commit "$PREVIOUS_RELEASE"
      - run: Tests/Compatibility/Replication/upgrade_plugs.py --commit "$PREVIOUS_RELEASE"
      # No package target contains the recorder, so only this step shows that it still works with the current code.
      - run: Tests/Compatibility/Replication/record.py unreleased
