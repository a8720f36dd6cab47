# Skep. "make help" lists the targets; "make test" is what CI runs.

SHELL         := /bin/bash
.SHELLFLAGS   := -euo pipefail -c
.DEFAULT_GOAL := all
.NOTPARALLEL:

GO       ?= go
FUZZTIME ?= 30s
FUZZES   ?= 2000
FOR      ?= 1h

# Builds, tests and the linter use the same flags, so that they share Go's cache. With -trimpath,
# compiled packages do not depend on the folder, so all clones share it too.
export GOFLAGS := $(strip $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath)

RUNTIME_BINS := bin/containerd bin/containerd-shim-runc-v2 bin/ctr bin/runc
RUNTIME_TAGS := no_btrfs no_devmapper no_zfs no_cri no_aufs no_tracing

# The version of the Go Cryptographic Module that has a FIPS 140-3 certificate.
# "ctl daemon --fips" turns the mode on; the code is the same without it.
FIPS    := certified

# The pinned runtime and build tools are built once and shared by all clones. Each has a
# directory named after the hash of its module files, the build tags and Go's version.
CACHE   := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/skep
pinned   = $(CACHE)/$(1)-$(shell { cat tools/$(1)/go.mod tools/$(1)/go.sum; echo $(RUNTIME_TAGS); $(GO) env GOVERSION; } | sha256sum | cut -c1-16)
RUNTIME := $(call pinned,runtime)
LINT    := $(call pinned,lint)/golangci-lint
BUF     := $(call pinned,buf)/buf
CFSSL   := $(call pinned,cfssl)
GOTESTSUM := $(call pinned,gotestsum)/gotestsum
# nfpm has a main package here, so its source is part of the hash.
NFPM    := $(CACHE)/nfpm-$(shell cat tools/nfpm/go.mod tools/nfpm/go.sum tools/nfpm/main.go | sha256sum | cut -c1-16)/nfpm
# skep-verify is a part of the product with a module of its own.
VERIFY  := $(CACHE)/verify-$(shell { cat $(filter-out %_test.go,$(wildcard tools/verify/*.*)); echo $(FIPS); $(GO) env GOVERSION; } | sha256sum | cut -c1-16)/skep-verify
# The runtime and skep-verify as an archive for the one file.
BUNDLE  := $(RUNTIME)/bundle-$(shell { cat tools/release/main.go; echo $(notdir $(VERIFY:/skep-verify=)); } | sha256sum | cut -c1-16).zip
# Programs that use Docker's API, and the docker command.
CLIENTS := $(CACHE)/dockerclients-$(shell cat tools/dockerclients/go.mod tools/dockerclients/go.sum tools/dockerclients/*/*.go | sha256sum | cut -c1-16)
DOCKERODE := $(CACHE)/dockerode-$(shell sha256sum <tools/dockerclients/dockerode/package-lock.json | cut -c1-16)
# A root directory with Wine.
WINE    := $(CACHE)/wine-$(shell sha256sum <tools/wine.sh | cut -c1-16)
DOCKER  := $(or $(shell command -v docker),$(CACHE)/docker/docker)
PROMTOOL := $(or $(shell command -v promtool),$(CACHE)/promtool/promtool)

# The Debian packages that each job needs, as arguments of tools/packages.sh.
BUILD_PACKAGES := gcc=gcc pkg-config=pkg-config /usr/include/stdlib.h=libc6-dev libseccomp.pc=libseccomp-dev
NODE_PACKAGES  := nft=nftables
LAB_PACKAGES   := $(NODE_PACKAGES) ip=iproute2 busybox=busybox-static mkfs.ext4=e2fsprogs mount=mount redis-cli=redis-tools
TEST_PACKAGES  := $(BUILD_PACKAGES) $(LAB_PACKAGES) zsh=zsh fish=fish tcsh=tcsh mandoc=mandoc col=bsdextrautils systemd-analyze=systemd openssl=openssl \
	curl=curl iptables-legacy=iptables ethtool=ethtool ssh-keygen=openssh-client pgrep=procps /usr/share/zoneinfo/UTC=tzdata
BROWSER_PACKAGES := npm=npm chromium=chromium

VERSION := $(shell tools/version.sh)
LDFLAGS := -s -w -X github.com/skep-project/skep/internal/version.Version=$(VERSION)
# The environment of all builds, tests and checks without the race detector, so that they share compiled packages.
PRODUCT := CGO_ENABLED=0 GOFIPS140=$(FIPS)
STATIC  := $(PRODUCT) $(GO) build -trimpath -ldflags '$(LDFLAGS)'

# The systems for which ctl is only a client.
CLIENT_SYSTEMS := darwin/arm64 darwin/amd64 windows/amd64

# Phases that only compute spend memory to save collections.
LESS_GC := GOGC=400 GOMEMLIMIT=4GiB

# build-tool builds in the folder $(1) of tools/.
build-tool = $(LESS_GC) CGO_ENABLED=0 $(GO) build -C tools/$(1) -trimpath -ldflags=-w

# Packages with unit tests.
UNITS = $$($(GO) list ./... | grep -v '/skep/integration')

# Each phase of the tests stores its duration and results here.
RESULTS := bin/test

space := $(subst ,, )

# phase runs a recipe line, and prints and stores its duration and whether it has failed.
phase = @echo "== $(1)"; mkdir -p $(RESULTS); began=$$SECONDS; name="$(1)"; status=0; { $(2); } || { status=$$?; name+=" (FAILED)"; }; \
	echo "== $$name: $$((SECONDS - began)) s"; printf '%s\t%d\n' "$$name" $$((SECONDS - began)) >>$(RESULTS)/phases; exit $$status

# gotest runs "go test" with the flags and packages that follow, and stores the results as $(1).json. The linter has the
# analyzers of "go vet", which "go test" would otherwise run again. The timeout ends a package that hangs: beside other phases,
# one can take four times as long as alone.
gotest = $(PRODUCT) $(GOTESTSUM) --format pkgname --format-icons text --format-hide-empty-pkg --hide-summary skipped --jsonfile $(RESULTS)/$(1).json -- -vet=off -ldflags=-w -timeout 40m

.PHONY: all build static one-file install deps packages lab-packages runtime test check phases changed test-packages lint cross proto proto-lint proto-current \
	mod-current unit unit-code unit-machine race race-build verify alerts sim virtualtime cli released security browser lab lab-test quorum wine-test lab-long docs picture man demo stability soak soak-short recovery bench bench-short microbench vm-test deb deb-lint release release-files release-record release-check release-check-root release-check-rebuild release-check-sources release-check-rpm release-check-arm64 fuzz fuzz-short cover clean help

all: build ## build bin/ctl

build static: ## build bin/ctl, one static binary
	$(STATIC) -o bin/ctl ./cmd/ctl

one-file: build $(BUNDLE) ## build bin/one-file/ctl, which also contains containerd, its shim, runc and skep-verify
	@mkdir -p bin/one-file && rm -f bin/one-file/ctl
	cat bin/ctl $(BUNDLE) >bin/one-file/ctl && chmod 0755 bin/one-file/ctl

install: one-file ## install it on this machine and start its daemon (as root)
	@tools/packages.sh $(NODE_PACKAGES)
	bin/one-file/ctl install

# --- dependencies -------------------------------------------------

deps: packages runtime $(LINT) $(BUF) $(GOTESTSUM) $(CFSSL)/.done $(DOCKER) $(PROMTOOL) ## install system packages, containerd, runc, the build tools, cfssl, promtool and the docker command

packages: ## install the Debian packages that the tests need, if they are missing
	@tools/packages.sh $(TEST_PACKAGES) $(BROWSER_PACKAGES)

lab-packages:
	@tools/packages.sh $(LAB_PACKAGES)

runtime: $(RUNTIME_BINS) $(VERIFY) ## build containerd, its shim, ctr, runc and skep-verify into bin/
	@cmp -s $(VERIFY) bin/skep-verify || install -m 0755 $(VERIFY) bin/

$(RUNTIME_BINS): bin/%: $(RUNTIME)/.done
	@mkdir -p bin
	@install -m 0755 $(RUNTIME)/$* $@

$(RUNTIME)/.done:
	@tools/packages.sh $(BUILD_PACKAGES)
	@echo "building containerd and runc (once; about three minutes)"
	@mkdir -p $(RUNTIME)
	CGO_ENABLED=0 $(GO) build -C tools/runtime -trimpath -ldflags '-s -w' -tags '$(RUNTIME_TAGS)' -o $(RUNTIME)/ \
		github.com/containerd/containerd/v2/cmd/containerd \
		github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2 \
		github.com/containerd/containerd/v2/cmd/ctr
	CGO_ENABLED=1 $(GO) build -C tools/runtime -trimpath -ldflags '-s -w' -tags seccomp -o $(RUNTIME)/ \
		github.com/opencontainers/runc
	@touch $@

$(VERIFY):
	@echo "building skep-verify (once; about a minute)"
	$(LESS_GC) $(PRODUCT) $(GO) build -C tools/verify -trimpath -buildvcs=false -ldflags '-s -w' -o $@ .

# Its runc is static, because the one file runs on any distribution.
$(BUNDLE): $(RUNTIME)/.done $(VERIFY)
	@tools/packages.sh $(BUILD_PACKAGES)
	@echo "building a static runc and packing the runtime (once; about a minute)"
	CGO_ENABLED=1 $(GO) build -C tools/runtime -trimpath -tags seccomp,netgo,osusergo -o $(RUNTIME)/static/ \
		-ldflags '-s -w -linkmode external -extldflags "-static -Wl,--build-id=none"' github.com/opencontainers/runc
	CGO_ENABLED=0 $(GO) run -C tools/release . $@ $(RUNTIME)/containerd $(RUNTIME)/containerd-shim-runc-v2 $(RUNTIME)/static/runc $(VERIFY)

$(LINT):
	@echo "building golangci-lint (once; about two minutes)"
	@mkdir -p $(@D)
	$(call build-tool,lint) -o $@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

$(BUF):
	@echo "building buf (once; two to five minutes)"
	@mkdir -p $(@D)
	$(call build-tool,buf) -o $@ github.com/bufbuild/buf/cmd/buf

# An external CA for tests.
$(CFSSL)/.done:
	@echo "building cfssl (once; half a minute)"
	@mkdir -p $(@D)
	$(call build-tool,cfssl) -o $(@D)/ tool
	@touch $@

$(GOTESTSUM):
	@echo "building gotestsum (once; some seconds)"
	@mkdir -p $(@D)
	$(call build-tool,gotestsum) -o $@ gotest.tools/gotestsum

$(NFPM):
	@echo "building nfpm (once; half a minute)"
	@mkdir -p $(@D)
	$(call build-tool,nfpm) -o $@ .

$(CLIENTS)/%:
	@echo "building the client $* of Docker's API (once; prometheus half a minute, traefik about three)"
	@mkdir -p $(@D)
	$(call build-tool,dockerclients/$*) -o $@ .

$(DOCKERODE)/.done:
	@tools/packages.sh npm=npm
	@mkdir -p $(@D) && cp tools/dockerclients/dockerode/package*.json $(@D)
	cd $(@D) && npm ci --ignore-scripts --omit=optional --no-audit --no-fund
	@touch $@

$(WINE)/.done:
	@tools/packages.sh mmdebstrap=mmdebstrap
	@echo "installing Wine into the cache (once; about five minutes)"
	tools/wine.sh $(@D)
	@touch $@

# Debian 12 has these two in the packages of their daemons.
$(CACHE)/docker/docker:
	tools/debian-program.sh $@ docker-cli docker.io

$(CACHE)/promtool/promtool:
	tools/debian-program.sh $@ promtool prometheus

# --- tests -----------------------------------------------------

# Suites that need no lab hosts; each is a folder of integration/.
SUITES := sim virtualtime cli released security browser

test check: packages ## everything CI runs (as root)
	@rm -rf $(RESULTS) && mkdir -p $(RESULTS)
	@began=$$SECONDS; $(MAKE) --no-print-directory phases && failed=0 || failed=$$?; \
		printf 'together%s\t%d\n' "$$([ $$failed = 0 ] || echo ' (FAILED)')" $$((SECONDS - began)) >>$(RESULTS)/phases; \
		$(GO) run ./integration/cmd/testtable $(RESULTS); exit $$failed

# The checks that run no tests. "make changed" runs them too, on all sources.
SOURCE_CHECKS := lint proto-lint proto-current mod-current

# Tests on lab hosts mostly wait. In their pauses, these phases use the processors, at a lower priority. They can stand still
# for seconds, so none of them may depend on the wall clock.
BACKGROUND_PHASES := race-build $(SOURCE_CHECKS) verify alerts sim virtualtime cross
FOREGROUND_PHASES := lab-test cli security soak-short bench-short unit-machine browser
# These run alone: they use all processors, and the managers of "quorum" have to be fast enough for its writers.
LAST_PHASES       := released fuzz-short unit-code quorum

# All that needs apt comes first, because only one process can use it at a time.
phases: build runtime $(GOTESTSUM) $(DOCKER) $(PROMTOOL)
	@set +m; failed=0; tools/background.sh $(MAKE) --no-print-directory --keep-going $(BACKGROUND_PHASES) </dev/null & background=$$!; \
		$(MAKE) --no-print-directory --keep-going $(FOREGROUND_PHASES) || failed=1; \
		wait $$background || failed=1; \
		$(MAKE) --no-print-directory --keep-going $(LAST_PHASES) || failed=1; \
		exit $$failed
	@echo "== every phase has passed"

# BASE is the commit with which "make changed" compares.
BASE ?= main

changed: $(GOTESTSUM) ## check all sources, and test the packages that differ from BASE (main) and those that depend on them
	@rm -rf $(RESULTS); packages=$$(tools/changed.sh $(BASE)); [ -n "$$packages" ] || { echo "nothing differs from $(BASE); BASE=COMMIT compares with another commit"; exit; }; \
		$(MAKE) --no-print-directory --keep-going $(SOURCE_CHECKS) test-packages PACKAGES="$$(sed 's|^github.com/skep-project/skep/||' <<<"$$packages" | tr '\n' ' ')" && failed=0 || failed=$$?; \
		$(GO) run ./integration/cmd/testtable $(RESULTS); exit $$failed

# The tests of these packages use containerd, other programs or features of the kernel, so they run each time. Go reuses
# the results of all others until their code or the files that they read change. internal/arch checks the list.
RUN_EACH_TIME := agent/containerd agent/detached agent/guard agent/logs agent/network agent/userns agent/volume cli/browser cli/daemon cli/dockerapi cli/install cli/keys cli/lab cli/machine cli/registry cli/ui internal/bundle internal/durable internal/imagetrust/imagetrusttest internal/nftversion internal/release internal/report internal/rpc internal/subprocess internal/tarcopy internal/verifier manager/backup manager/consensus node packaging

# These packages below an entry of RUN_EACH_TIME only compute, so Go reuses their results, too.
REUSED := agent/network/names agent/network/overlay agent/network/plan agent/network/state node/metrics

# The programs that tests on lab hosts need.
LAB_PROGRAMS := build runtime $(BUNDLE) $(NFPM) $(DOCKER) $(CLIENTS)/prometheus $(CLIENTS)/moby

# test-packages tests PACKAGES, which are directories: those of a suite as the target of the suite does.
below   = $(filter $(1:%=%/%) $(1),$(PACKAGES))
CHANGED_EACH_TIME = $(filter-out $(REUSED),$(call below,$(RUN_EACH_TIME)))
CHANGED_UNITS = $(filter-out $(call below,integration) $(CHANGED_EACH_TIME),$(PACKAGES))
CHANGED_LABS  = $(filter-out %/quorum,$(call below,integration/lab integration/cmd integration/internal integration/security))
test-packages: $(GOTESTSUM) $(foreach s,$(SUITES),$(if $(call below,integration/$(s)),$(s))) $(if $(filter %/quorum,$(PACKAGES)),quorum) $(if $(CHANGED_LABS),$(LAB_PROGRAMS)) \
		$(if $(CHANGED_EACH_TIME),runtime)
	$(if $(CHANGED_UNITS),$(call phase,unit,$(call gorace,unit) $(CHANGED_UNITS:%=./%)))
	$(if $(filter manager/store,$(PACKAGES)),$(call phase,invariants,$(INVARIANTS)))
	$(if $(CHANGED_EACH_TIME),$(call phase,unit tests that use the machine,$(NEED_CONTAINERD) $(call gorace,unit-machine) -count=1 $(CHANGED_EACH_TIME:%=./%)))
	$(if $(CHANGED_LABS),$(call phase,lab,$(LAB) $(call gotest,lab) -p 3 -short -tags lab -count=1 $(CHANGED_LABS:%=./%)))

# One linter runs on a machine at a time. Without the flag, a second one fails instead of waiting.
lint: $(LINT)
	$(call phase,lint,$(PRODUCT) $(LINT) run --allow-serial-runners --build-tags lab ./...)

cross: ## build and vet ctl for macOS and Windows
	$(call phase,macOS and Windows,$(LESS_GC) $(PRODUCT) tools/cross.sh $(CLIENT_SYSTEMS))

proto-lint: $(BUF)
	$(call phase,buf lint,$(BUF) lint)

proto: $(BUF) ## generate the protobuf code
	$(BUF) generate

proto-current: $(BUF)
	$(call phase,generated code is current,tools/proto-current.sh $(BUF))

mod-current:
	$(call phase,modules are tidy and verified,$(GO) mod tidy -diff && $(GO) mod verify)

# gorace is gotest with the race detector, which needs cgo.
gorace = $(subst $(PRODUCT),CGO_ENABLED=1,$(gotest)) -race

# The linter does not see the files with this tag, so "go test" runs all analyzers of "go vet".
INVARIANTS = $(call gotest,unit-invariants) -vet=all -tags invariants ./manager/store

unit race: unit-code unit-machine ## unit tests under the race detector

race-build:
	$(call phase,build with the race detector,$(LESS_GC) CGO_ENABLED=1 $(GO) build -race $(UNITS))

unit-code: $(GOTESTSUM)
	$(call phase,unit,$(call gorace,unit) $$($(GO) list ./... | grep -vE '/skep/($(subst $(space),|,integration $(RUN_EACH_TIME)))(/|$$)') $(REUSED:%=./%) && \
		$(INVARIANTS))

# As root, the tests of the container runtime must not be skipped.
NEED_CONTAINERD = SKEP_NEED_CONTAINERD=$(if $(filter 0,$(shell id -u)),1)

unit-machine: runtime $(GOTESTSUM)
	$(call phase,unit tests that use the machine,$(NEED_CONTAINERD) \
		$(call gorace,unit-machine) -count=1 $$($(GO) list $(RUN_EACH_TIME:%=./%/...) | grep -vE '/skep/($(subst $(space),|,$(REUSED)))$$'))

# The simulator replaces Go's source of random numbers, which the frozen cryptographic module does not allow.
sim: $(GOTESTSUM) ## the seeded simulator
	$(call phase,sim,$(LESS_GC) $(subst $(PRODUCT),CGO_ENABLED=0,$(call gotest,sim)) ./integration/sim/...)

virtualtime: $(GOTESTSUM) ## whole nodes with the virtual time of testing/synctest
	$(call phase,virtualtime,$(LESS_GC) $(call gotest,virtualtime) ./integration/virtualtime/...)

cli: build $(GOTESTSUM) $(CFSSL)/.done $(DOCKER) $(VERIFY) ## scripts that run ctl, most with real daemons
	$(call phase,cli,PATH="$(dir $(VERIFY)):$$PATH:$(dir $(DOCKER))" SKEP_CFSSL=$(CFSSL) $(call gotest,cli) -count=1 ./integration/cli/...)

released: $(GOTESTSUM) ## data and clients of the released versions still work
	$(call phase,released,$(call gotest,released) -count=1 ./integration/released/...)

security: $(GOTESTSUM) ## attacks on a swarm of real processes
	$(call phase,security,$(call gotest,security) -count=1 ./integration/security/...)

verify: $(LINT) ## the linter, tests and fuzz target of skep-verify
	$(call phase,skep-verify,(cd tools/verify && $(GO) mod tidy -diff && export $(PRODUCT) && $(LINT) run --allow-serial-runners && \
		$(GO) test -vet=off -ldflags=-w . && ../fuzz.sh $(FUZZES)x))

alerts: $(PROMTOOL) ## the alerting rules for Prometheus
	$(call phase,alerts,$(PROMTOOL) test rules packaging/alerts_test.yml)

NODE_MODULES := integration/browser/node_modules/.package-lock.json

$(NODE_MODULES): integration/browser/package-lock.json
	@tools/packages.sh npm=npm
	cd integration/browser && npm ci --ignore-scripts --no-audit --no-fund

browser: build $(NODE_MODULES) $(GOTESTSUM) ## the web page and logins in Chromium; leaves a picture of each page in bin/screens
	$(call phase,browser,tools/packages.sh $(BROWSER_PACKAGES) && mkdir -p bin/screens && \
		SKEP_BIN=$(CURDIR)/bin/ctl SCREENS=$(CURDIR)/bin/screens $(call gotest,browser) -tags lab -count=1 -exec $(CURDIR)/tools/offline.sh ./integration/browser)

# The environment in which these tests find LAB_PROGRAMS.
LAB = SKEP_BIN=$(CURDIR)/bin/ctl SKEP_BUNDLE=$(BUNDLE) SKEP_NFPM=$(NFPM) SKEP_DOCKER=$(DOCKER) SKEP_CLIENTS=$(CLIENTS)

# These suites take longest, so they begin first.
LONGEST := membership walkthrough networks upgrade

lab-test: $(LAB_PROGRAMS) $(GOTESTSUM) ## tests on several hosts made of network namespaces (as root)
	$(call phase,lab,$(call gotest,lab-internal) -tags lab -count=1 ./cli/lab/hosts ./integration/internal/... && \
		$(call gotest,lab-releases) -short -tags lab -count=1 -run TheReleasedProgramsBuild ./integration/lab/upgrade && \
		suites=$$($(GO) list -tags lab ./integration/lab/... ./integration/cmd/lab ./integration/security) && \
		$(LAB) $(call gotest,lab) -p 3 -short -tags lab -count=1 $(LONGEST:%=./integration/lab/%) $$(grep -v /lab/quorum <<<"$$suites"))

quorum: build runtime $(GOTESTSUM) ## losses of managers, hosts and clocks while clients write (as root)
	$(call phase,quorum,$(LAB) $(call gotest,quorum) -short -tags lab -count=1 ./integration/lab/quorum)

wine-test: packages build runtime $(BUNDLE) $(WINE)/.done ## ctl for Windows under Wine, with a swarm on lab hosts (as root; not part of CI)
	GOOS=windows GOARCH=amd64 $(STATIC) -o bin/windows/ ./cmd/ctl ./integration/internal/wine/probe
	$(call phase,wine,$(LAB) SKEP_WINE=$(WINE) SKEP_WINDOWS=$(CURDIR)/bin/windows \
		$(PRODUCT) $(GO) test -p 1 -tags lab -count=1 -timeout 20m -run ProgramForWindows ./integration/lab/windows ./integration/lab/machine)

lab-long: packages wine-test build runtime $(BUNDLE) $(NFPM) $(DOCKER) $(CLIENTS)/prometheus $(CLIENTS)/moby $(CLIENTS)/traefik $(DOCKERODE)/.done ## the tests of container networks, of exclusive services, of identities, of the docker command and other clients, of real programs, of logs, of the web page, of ctl machine, of upgrades from all releases and of revocations on failing hosts, and random histories of services, also those that take minutes (as root; not part of CI)
	$(call phase,lab-long,SKEP_BIN=$(CURDIR)/bin/ctl SKEP_DOCKER=$(DOCKER) SKEP_CLIENTS=$(CLIENTS) SKEP_DOCKERODE=$(DOCKERODE) $(PRODUCT) $(GO) test -p 1 -tags lab -count=1 -timeout 40m ./integration/lab/clients ./integration/lab/ctllab ./integration/lab/docker ./integration/lab/exclusive ./integration/lab/identity ./integration/lab/networks ./integration/lab/programs ./integration/lab/logs ./integration/lab/page && \
		$(LAB) $(PRODUCT) $(GO) test -tags lab -count=1 -timeout 40m ./integration/lab/upgrade && \
		tools/packages.sh rpm=rpm && $(LAB) $(PRODUCT) $(GO) test -tags lab -count=1 -timeout 20m ./integration/lab/machine && \
		SKEP_BIN=$(CURDIR)/bin/ctl $(PRODUCT) $(GO) test -tags lab -count=1 -run TestRefusalsHoldThroughFaults ./integration/security && \
		$(LESS_GC) $(PRODUCT) $(GO) test -timeout 40m -run RandomHistory ./integration/virtualtime -history-count 50)

# DEBIAN lists the releases that "make vm-test" boots.
DEBIAN ?= bookworm trixie

vm-test: $(DEBIAN:%=vm-test-%) ## the Debian package and the one file on virtual machines with systemd and its journal, cgroup v2, AppArmor, NFS and WireGuard; without KVM about 40 minutes for each release in DEBIAN (as root; not part of CI)

vm-test-%: VM = $(CACHE)/vm-$*
vm-test-%: lab-packages deb one-file
	@tools/packages.sh qemu-system-x86_64=qemu-system-x86 qemu-img=qemu-utils mmdebstrap=mmdebstrap ssh=openssh-client
	@mkdir -p $(VM) && $(PRODUCT) $(GO) build -o $(VM)/registry ./integration/vm/registry
	integration/vm/image.sh $(VM) $* "$$(ls -t bin/skep_*.deb | head -n 1)" bin/one-file/ctl
	cd $(VM) && { ./machine.sh net down 2>/dev/null || true; } && ./machine.sh net up && \
		{ ./test.sh 1 && ./one-file.sh 1 && ./programs.sh 1 && ./network.sh 2 3; faults=$$?; ./machine.sh net down; exit $$faults; }

# --- other targets ---------------------------------------------------

# HOSTS is the number of hosts. SWARM=3 creates a swarm with three managers on them.
lab: lab-packages build runtime ## start five hosts to experiment with (as root); SWARM=3 for three managers; bin/ctl lab down stops them
	@$(GO) build -o bin/lab ./integration/cmd/lab
	@bin/lab up -hosts $(or $(HOSTS),5) -swarm $(or $(SWARM),0)

docs: ## generate docs/reference/cli.md from the commands
	SKEP_WRITE_DOCS=1 $(GO) test -count=1 -run TheCommandReferenceIsCurrent ./cli

picture: lab-packages build runtime ## make docs/web-page.png from a swarm on lab hosts (as root)
	@tools/packages.sh chromium=chromium
	SKEP_BIN=$(CURDIR)/bin/ctl SKEP_PICTURE=$(CURDIR)/docs/web-page.png $(PRODUCT) $(GO) test -short -tags lab -count=1 -run TestPicture ./integration/lab/page

man: build ## generate the manual pages into bin/man/
	rm -rf bin/man && bin/ctl man bin/man

deb: build runtime $(NFPM) ## build the Debian package into bin/, reproducibly
	@packaging/deb.sh bin $(NFPM) bin

deb-lint: deb ## check the newest package with lintian
	@tools/packages.sh lintian=lintian
	lintian --fail-on warning "$$(ls -t bin/skep_*.deb | head -n 1)"

# KEY is the SSH key that signs the release, and RELEASE its folder. With PUBLIC_KEY, the files are the same, but have no signature.
# See docs/dev/release.md.
RELEASE ?= bin/release/$(VERSION)
CROSS   := x86_64-linux-gnu-gcc=gcc-x86-64-linux-gnu aarch64-linux-gnu-gcc=gcc-aarch64-linux-gnu

release: ## build the release of this commit into bin/release/, signed with KEY=FILE
	@tools/packages.sh $(BUILD_PACKAGES) $(CROSS) ssh-keygen=openssh-client
	@$(MAKE) --no-print-directory release-files

release-files: $(NFPM)
	@CACHE=$(CACHE) NFPM=$(NFPM) RUNTIME_TAGS='$(RUNTIME_TAGS)' FIPS=$(FIPS) CLIENT_SYSTEMS='$(CLIENT_SYSTEMS)' packaging/release/release.sh $(if $(PUBLIC_KEY),--unsigned-for '$(PUBLIC_KEY)',$(if $(KEY),--key $(KEY))) $(RELEASE)

release-record: lab-packages build runtime ## write what this commit, a release, offers and stores into integration/released (as root)
	@tools/packages.sh curl=curl openssl=openssl
	SKEP_BIN=$(CURDIR)/bin/ctl SKEP_RECORD=$(CURDIR)/integration/released/testdata/$(VERSION) $(PRODUCT) $(GO) test -tags lab -count=1 -timeout 20m ./integration/released/record

release-check: release-check-root release-check-rpm release-check-arm64 release-check-sources release-check-rebuild ## check the release in RELEASE: its root of Sigstore, its rpm, arm64, its sources, and a second build (as root; not part of CI)

release-check-root:
	@tools/packages.sh npm=npm jq=jq
	packaging/release/sigstore-root.sh check

release-check-rpm: $(NFPM)
	@tools/packages.sh rpm=rpm busybox=busybox-static
	NFPM=$(NFPM) packaging/release/check-rpm.sh $(RELEASE)

release-check-arm64:
	@tools/packages.sh qemu-system-aarch64=qemu-system-arm cpio=cpio busybox=busybox-static
	$(PRODUCT) packaging/release/check-arm64.sh $(RELEASE)

release-check-sources:
	@tools/packages.sh dpkg-source=dpkg-dev
	packaging/release/check-sources.sh $(RELEASE)

release-check-rebuild:
	@tools/packages.sh mmdebstrap=mmdebstrap
	packaging/release/check-rebuild.sh $(RELEASE)

demo: ## run the walkthrough with "ctl lab" and show each command (as root)
	@echo "building Skep for the demonstration (about two minutes the first time); the demonstration takes three more"
	@$(MAKE) --no-print-directory lab-packages build runtime
	@$(GO) build -o bin/demo ./integration/cmd/demo
	@bin/demo -bin $(CURDIR)/bin/ctl

stability: lab-packages build runtime ## run three managers on a busy disk for FOR; fails if there is an election (as root)
	@$(GO) build -o bin/stability ./integration/cmd/stability
	@bin/stability -bin $(CURDIR)/bin/ctl -for $(FOR)

# SEED selects the faults of a soak. 0 means a random seed, which is printed.
SEED     ?= 0
DURATION ?= 1h

# The disks are mounted in a namespace of their own. A copy of the mount in another namespace would prevent the repair of a disk.
soak: lab-packages build runtime ## inject faults into a swarm on lab hosts for DURATION and check its history (as root)
	@$(PRODUCT) $(GO) test -count=1 ./integration/cmd/soak
	@$(PRODUCT) $(GO) build -o bin/soak ./integration/cmd/soak
	@unshare --mount bin/soak -bin $(CURDIR)/bin/ctl -for $(DURATION) -seed $(SEED)

soak-short: ## soak for 90 seconds
	$(call phase,soak,$(MAKE) --no-print-directory soak DURATION=90s)

TRIALS ?= 20

recovery: lab-packages build runtime ## measure recovery times on lab hosts, TRIALS of each (as root)
	@$(GO) build -o bin/recovery ./integration/cmd/recovery
	@bin/recovery -bin $(CURDIR)/bin/ctl -trials $(TRIALS)

FORMAT ?= table

bench: packages build runtime ## measure the control plane (as root; FORMAT=json, SCENARIO=deploy,roll; more flags in BENCH)
	@$(PRODUCT) $(GO) build -o bin/bench ./integration/cmd/bench
	@bin/bench -format $(FORMAT) -scenario "$(SCENARIO)" $(BENCH)

bench-short: ## run each benchmark once with small sizes, to check that it works
	@$(PRODUCT) $(GO) build -o bin/bench ./integration/cmd/bench
	$(call phase,bench,$(call gotest,bench) -count=1 ./integration/cmd/bench ./integration/cmd/testtable && bin/bench -short)

microbench: ## the benchmarks of each package
	$(GO) test -run '^$$' -bench . -benchmem $(UNITS)

fuzz: ## run every fuzz target for FUZZTIME
	@tools/fuzz.sh $(FUZZTIME) && cd tools/verify && ../fuzz.sh $(FUZZTIME)

fuzz-short: ## run every fuzz target FUZZES times
	$(call phase,fuzz,$(PRODUCT) tools/fuzz.sh $(FUZZES)x)

cover: ## print the coverage of the unit tests
	@mkdir -p bin
	$(GO) test -coverprofile bin/cover.out $(UNITS) && $(GO) tool cover -func bin/cover.out | tail -n 1

clean: ## remove bin/, but not the cached tools
	rm -rf bin

help: ## list the targets
	@grep -hE '^[a-z][a-z -]*:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | while IFS=$$'\t' read -r t d; do printf '  %-16s %s\n' "$$t" "$$d"; done
