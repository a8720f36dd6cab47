name: Set up Go and the caches
description: Installs the Go of go.mod, and restores modules, compiled packages and pinned tools.

inputs:
  cache:
    description: The name of the cache. Jobs that share a name must run on the same system.
    required: true
  save:
    description: Whether a successful job on main saves the cache.
    default: "true"

runs:
  using: composite
  steps:
    - name: Prepare the Debian container
      if: job.container.id
      shell: bash
      run: |
        git config --system --add safe.directory "$GITHUB_WORKSPACE"
        git config --system --add safe.directory "$GITHUB_WORKSPACE/.git"
        tools/packages.sh make=make zstd=zstd modprobe=kmod
    # The exact version, with which releases are built. A new patch of Go cannot change the result of a commit.
    - uses: actions/setup-go@v7
      with:
        go-version-file: go.mod
        cache: false
    # A saved cache never changes, so the week in its key renews it.
    - id: cache
      shell: bash
      env:
        NAME: ${{ inputs.cache }}
      run: |
        prefix=$NAME-$(go env GOVERSION)-
        cat >>"$GITHUB_OUTPUT" <<OUTPUTS
        prefix=$prefix
        key=$prefix$(date -u +%G-%V)-$(cat go.sum tools/*/go.sum | sha256sum | cut -c1-16)
        path<<END
        $(go env GOCACHE GOMODCACHE)
        $HOME/.cache/skep
        END
        OUTPUTS
    - if: inputs.save == 'true' && github.ref == 'refs/heads/main'
      uses: actions/cache@v5
      with:
        path: ${{ steps.cache.outputs.path }}
        key: ${{ steps.cache.outputs.key }}
        restore-keys: ${{ steps.cache.outputs.prefix }}
    - if: inputs.save != 'true' || github.ref != 'refs/heads/main'
      uses: actions/cache/restore@v5
      with:
        path: ${{ steps.cache.outputs.path }}
        key: ${{ steps.cache.outputs.key }}
        restore-keys: ${{ steps.cache.outputs.prefix }}
