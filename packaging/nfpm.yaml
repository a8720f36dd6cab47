# What the package says of itself. packaging/stage.sh stages the files and sets
# the variables. The lists are Debian's; the end of the file has those of the rpm.
name: skep
arch: ${ARCH}
platform: linux
version: ${VERSION}
version_schema: none
release: 1
section: admin
priority: optional
maintainer: Skep maintainers <skep-project@users.noreply.github.com>
homepage: https://github.com/skep-project/skep
license: Apache-2.0
description: |
  swarm of containers in one program
  Skep runs services of containers on many hosts, with the commands that users
  of Docker Swarm know. Managers keep one replicated state (raft) and their own
  certificate authority; agents run the tasks.
  .
  The package has ctl, which is the client and the daemon, and the containerd,
  shim and runc that the daemon starts for itself. Only networks of containers
  need another program, nft. Another containerd or Docker is left alone.
depends:
  - ${LIBC} # both are empty if runc is static
  - ${LIBSECCOMP}
  - init-system-helpers (>= 1.54)
recommends:
  - ca-certificates
  - nftables (>= 0.9.8)
suggests:
  - bash-completion
contents:
  - src: ${TREE}
    dst: /
    type: tree
    expand: true
  - src: ${DEFAULT}
    dst: /etc/default/skep
    type: config|noreplace
    expand: true
    file_info: {mode: 0640}
  - dst: /usr/share/skep
    type: dir
    file_info: {mode: 0755}
  - src: packaging/alerts.yml
    dst: /usr/share/skep/alerts.yml
    file_info: {mode: 0644}
  - src: packaging/dashboard.json
    dst: /usr/share/skep/dashboard.json
    file_info: {mode: 0644}
  - dst: /var/lib/skep
    type: dir
    file_info: {mode: 0700}
scripts:
  postinstall: ${SCRIPTS}/postinst
  preremove: ${SCRIPTS}/prerm
  postremove: ${SCRIPTS}/postrm
rpm:
  buildhost: localhost # not the name of the machine, so that all builds are equal
overrides:
  rpm:
    depends: [systemd, coreutils, findutils, gawk, grep, sed]
    recommends: [ca-certificates, nftables]
