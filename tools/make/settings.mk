# The settings that all rules share.

SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS   += --no-print-directory
.NOTPARALLEL:

GO     ?= go
MODULE := github.com/skep-project/skep

# Builds, tests and the linter use the same flags, so that each package compiles once. With -trimpath, all clones share
# Go's cache. The linker drops the debug information anyway, which would take an eighth of the compiler's time.
SHARED_FLAGS := -trimpath -gcflags=all=-dwarf=false
export GOFLAGS := $(strip $(SHARED_FLAGS) $(filter-out $(SHARED_FLAGS),$(shell $(GO) env GOFLAGS)))

# The version of the Go Cryptographic Module that has a FIPS 140-3 certificate.
# "ctl daemon --fips" turns the mode on; the code is the same without it.
FIPS := certified

VERSION := $(shell tools/version.sh)
# The environment of all builds, tests and checks without the race detector.
PRODUCT := CGO_ENABLED=0 GOFIPS140=$(FIPS)
STATIC  := $(PRODUCT) $(GO) build -ldflags '-s -w -X $(MODULE)/internal/version.Version=$(VERSION)'

# The systems for which ctl is only a client.
CLIENT_SYSTEMS := darwin/arm64 darwin/amd64 windows/amd64

# Programs that only compute spend memory to save collections.
LESS_GC := GOGC=400 GOMEMLIMIT=4GiB

# The Debian packages that each job needs, as arguments of tools/packages.sh.
BUILD_PACKAGES := gcc=gcc pkg-config=pkg-config /usr/include/stdlib.h=libc6-dev libseccomp.pc=libseccomp-dev
NODE_PACKAGES  := nft=nftables
LAB_PACKAGES   := $(NODE_PACKAGES) ip=iproute2 busybox=busybox-static mkfs.ext4=e2fsprogs mount=mount redis-cli=redis-tools
TEST_PACKAGES  := $(BUILD_PACKAGES) $(LAB_PACKAGES) zsh=zsh fish=fish tcsh=tcsh mandoc=mandoc col=bsdextrautils systemd-analyze=systemd openssl=openssl \
	curl=curl mkfs.xfs=xfsprogs mkfs.btrfs=btrfs-progs iptables-legacy=iptables ufw=ufw ethtool=ethtool ssh-keygen=openssh-client pgrep=procps /usr/share/zoneinfo/UTC=tzdata
BROWSER_PACKAGES := npm=npm chromium=chromium
DOCS_PACKAGES    := mkdocs=mkdocs /usr/share/doc/mkdocs-material=mkdocs-material

.PHONY: as-root packages lab-packages backup-packages database-packages fuse-packages

# A target that needs root says so before it builds for minutes.
as-root:
	@[ "$$(id -u)" = 0 ] || { echo '"make $(MAKECMDGOALS)" needs root: sudo env "PATH=$$PATH" make $(strip $(MAKECMDGOALS) $(MAKEOVERRIDES))' >&2; exit 1; }

packages: ## install the Debian packages that the tests need, if they are missing
	@tools/packages.sh $(TEST_PACKAGES) $(BROWSER_PACKAGES) $(DOCS_PACKAGES)

backup-packages:
	@tools/packages.sh mkfs.xfs=xfsprogs restic=restic age-keygen=age

database-packages:
	@tools/packages.sh psql=postgresql-client

fuse-packages:
	@tools/packages.sh fusermount3=fuse3

lab-packages:
	@tools/packages.sh $(LAB_PACKAGES)
