# See docs/dev/dependencies.md.
version: 2
updates:
  # One pull request for the three shipped modules, because what they share must have one version.
  - package-ecosystem: gomod
    directories: [/, /tools/runtime, /tools/verify, /tools/restic]
    schedule:
      interval: weekly
    allow:
      - dependency-type: all # go.mod marks containerd and runc as indirect
    ignore:
      - dependency-name: "*"
        update-types: ["version-update:semver-major", "version-update:semver-minor"]
    groups:
      patches:
        patterns: ["*"]
    commit-message:
      prefix: deps

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
    commit-message:
      prefix: ci
