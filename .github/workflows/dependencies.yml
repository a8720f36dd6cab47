# The result depends on what others publish, so this workflow does not run for commits. See docs/dev/dependencies.md.
name: Dependencies

on:
  schedule:
    - cron: "41 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: make release-check-deps
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: buildpack-deps:bookworm-scm # as root, make installs the C headers that the scan of runc needs
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: debian
          save: "false"
      - run: make release-check-deps
