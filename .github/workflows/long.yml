name: Long tests

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      - id: list
        shell: bash # sets pipefail
        run: |
          names=$(make -s test-long-parts | jq -Rnc '[inputs]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  long:
    name: make test-long-${{ matrix.part }}
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: # ci.yml explains these settings
      image: buildpack-deps:bookworm-scm
      options: --privileged --cgroupns=host --init --shm-size=1g
      volumes:
        - /tmp
        - /var/tmp
        - /var/lib
        - /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: debian
          save: "false" # a cache for each part would evict that of "make ci"
      - if: matrix.part == 'clients' || matrix.part == 'cluster-volumes' || startsWith(matrix.part, 'production')
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make "test-long-$PART"
        env:
          PART: ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: long-${{ matrix.part }}
          path: bin/test
          retention-days: 14
