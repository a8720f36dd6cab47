name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new push ends the run of its pull request. Each push to main runs, because only its changes get the race detector.
concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  test:
    name: make test, without root
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: ubuntu
      - run: make test
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: test
          path: bin/test
          retention-days: 14

  ci:
    name: make ci
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: buildpack-deps:bookworm-scm # Debian 12 with git
      # Lab hosts need namespaces, mounts, the controllers of the root cgroup, and an init that reaps their processes.
      options: --privileged --cgroupns=host --init --shm-size=1g
      volumes:
        # The overlays of containerd cannot lie on the overlay of this container.
        - /tmp
        - /var/tmp
        - /var/lib
        - /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade tests build released commits
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: debian
      - name: make ci
        env:
          BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
        run: |
          # After a first or a forced push, the clone has no such commit.
          git cat-file -e "$BASE" 2>/dev/null || BASE=$(git rev-parse HEAD~1)
          make ci BASE="$BASE"
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: ci
          path: bin/test
          retention-days: 14
