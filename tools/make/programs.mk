# The programs besides ctl: the container runtime and the tools. Each is built once for all clones, into a directory that
# is named after the hash of its sources and settings.

CACHE      := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/skep
GO_VERSION := $(shell $(GO) env GOVERSION)

# cached is the directory for the name $(1), the files $(2) and the settings $(3). pinned is that of the module tools/$(1).
cached = $(CACHE)/$(1)-$(shell { cat $(2); echo $(3); } | sha256sum | cut -c1-16)
pinned = $(call cached,$(1),tools/$(1)/go.mod tools/$(1)/go.sum $(2),$(GO_VERSION) $(3))

# --- the programs that Skep ships ---

RUNTIME_TAGS := no_btrfs no_devmapper no_zfs no_cri no_aufs no_tracing
# Each container has a shim, which speaks only ttrpc.
SHIM_TAGS    := no_grpc
RUNC_TAGS    := seccomp,netgo,osusergo
# As in restic's own releases.
RESTIC_TAGS  := disable_grpc_modules
CONTAINERD   := github.com/containerd/containerd/v2/cmd
RUNC         := github.com/opencontainers/runc

RUNTIME := $(call pinned,runtime,,$(RUNTIME_TAGS) $(SHIM_TAGS) $(RUNC_TAGS) $(FIPS))
VERIFY  := $(call pinned,verify,$(filter-out %_test.go,$(wildcard tools/verify/*.*)),$(FIPS))/skep-verify
RESTIC  := $(call pinned,restic,,$(RESTIC_TAGS) $(FIPS))/skep-restic
# The runtime, skep-verify and skep-restic as an archive for the self-contained binary.
BUNDLE  := $(RUNTIME)/$(notdir $(call cached,bundle,tools/release/main.go,$(notdir $(VERIFY:/skep-verify=) $(RESTIC:/skep-restic=)))).zip

# The commands $(1) of Go for containerd, for its shim and for runc, which needs cgo.
go-containerd = $(PRODUCT) $(GO) $(1) -C tools/runtime -tags '$(RUNTIME_TAGS)'
go-shim       = $(PRODUCT) $(GO) $(1) -C tools/runtime -tags '$(RUNTIME_TAGS) $(SHIM_TAGS)'
go-runc       = $(PRODUCT) CGO_ENABLED=1 $(GO) $(1) -C tools/runtime -tags $(RUNC_TAGS)

.PHONY: runtime node-runtime demo-build demo-programs deps

copy-to-bin = @mkdir -p bin; for file in $(filter /%,$^); do cmp -s $$file bin/$$(basename $$file) || install -m 0755 $$file bin/; done

runtime: node-runtime $(RUNTIME)/ctr $(VERIFY) $(RESTIC) ## build containerd, its shim, ctr, runc, skep-verify and skep-restic into bin/
	$(copy-to-bin)

node-runtime: $(RUNTIME)/containerd $(RUNTIME)/containerd-shim-runc-v2 $(RUNTIME)/runc
	$(copy-to-bin)

$(RUNTIME)/containerd-shim-runc-v2:
	$(call go-shim,build) -ldflags '-s -w' -o $@ $(CONTAINERD)/$(@F)

$(RUNTIME)/containerd $(RUNTIME)/ctr:
	$(call go-containerd,build) -ldflags '-s -w' -o $@ $(CONTAINERD)/$(@F)

$(RUNTIME)/runc:
	@tools/packages.sh $(BUILD_PACKAGES)
	$(call go-runc,build) -ldflags '-s -w' -o $@ $(RUNC)

# The self-contained binary runs on any distribution, so its runc is static.
$(RUNTIME)/static/runc:
	@tools/packages.sh $(BUILD_PACKAGES)
	$(call go-runc,build) -ldflags '-s -w -linkmode external -extldflags "-static -Wl,--build-id=none"' -o $@ $(RUNC)

$(VERIFY):
	$(PRODUCT) $(GO) build -C tools/verify -buildvcs=false -ldflags '-s -w' -o $@ .

$(RESTIC):
	$(PRODUCT) $(GO) build -C tools/restic -tags $(RESTIC_TAGS) -buildvcs=false -ldflags '-s -w' -o $@ github.com/restic/restic/cmd/restic

$(BUNDLE): $(RUNTIME)/containerd $(RUNTIME)/containerd-shim-runc-v2 $(RUNTIME)/static/runc $(VERIFY) $(RESTIC)
	$(PRODUCT) $(GO) run -C tools/release . $@ $^

# --- the programs of integration/cmd ---

COMMANDS := $(addprefix bin/,bench csidriver demo lab recovery soak stability)
.PHONY: $(COMMANDS)

$(COMMANDS):
	@$(PRODUCT) $(GO) build -ldflags=-w -o $@ ./integration/cmd/$(@F)

# The lab makes an image of the CSI driver for tests.
bin/lab: bin/csidriver

demo-programs: build node-runtime bin/demo

# With these flags, "go list" prints the packages that are not in Go's cache.
UNCOMPILED := -deps -f '{{if and .Stale (ne .Name "main")}}{{.ImportPath}}{{end}}'

demo-build:
	@tools/packages.sh $(BUILD_PACKAGES) $(LAB_PACKAGES)
	@packages=$$($(PRODUCT) $(GO) list $(UNCOMPILED) ./cmd/ctl ./integration/cmd/demo \
		$(if $(wildcard $(RUNTIME)/containerd),,&& $(call go-containerd,list) $(UNCOMPILED) $(CONTAINERD)/containerd && $(call go-shim,list) $(UNCOMPILED) $(CONTAINERD)/containerd-shim-runc-v2) \
		$(if $(wildcard $(RUNTIME)/runc),,&& $(call go-runc,list) $(UNCOMPILED) $(RUNC))); \
		GOFLAGS="$$GOFLAGS -v" $(MAKE) --silent demo-programs 2>&1 | tools/progress.sh $$packages
	@echo 'The demonstration takes about three minutes.'

# --- tools ---

LINT        := $(call pinned,lint)/golangci-lint
BUF         := $(call pinned,buf)/buf
ACTIONLINT  := $(call pinned,actionlint)/actionlint
GOVULNCHECK := $(call pinned,govulncheck)/govulncheck
GOTESTSUM   := $(call pinned,gotestsum)/gotestsum
NFPM        := $(call pinned,nfpm,tools/nfpm/main.go)/nfpm
# An external CA for tests, with cfssljson beside it.
CFSSL       := $(call pinned,cfssl)/cfssl
RCLONE      := $(call pinned,rclone,tools/rclone/main.go)/rclone
# Programs that use Docker's API, and the docker command.
CLIENTS     := $(call pinned,dockerclients,tools/dockerclients/*/*.go)
DOCKERODE   := $(call cached,dockerode,tools/dockerclients/dockerode/package-lock.json)
DOCKER      := $(or $(shell command -v docker),$(CACHE)/docker/docker)
PROMTOOL    := $(or $(shell command -v promtool),$(CACHE)/promtool/promtool)
# The programs of the guides for HTTPS and Vault. Debian lacks the last two, which need micromamba.
LEGO        := $(CACHE)/lego/lego
PEBBLE      := $(CACHE)/pebble/pebble
PROMETHEUS  := $(CACHE)/prometheus/prometheus
TRAEFIK     := $(CACHE)/traefik-3.7.1/traefik
VAULT       := $(CACHE)/vault-1.21.4/vault
# SeaweedFS, a store of the CSI driver for tests. It needs micromamba too.
WEED        := $(CACHE)/seaweedfs-4.18/weed
# The directory with the oldest nft that Skep supports.
OLD_NFT     := $(call cached,old-nft,tools/old-nft.sh)
# A root directory with Wine.
WINE        := $(call cached,wine,tools/wine.sh)
# A root directory with the firewalld of Debian 13.
FIREWALLD   := $(call cached,firewalld,tools/firewalld.sh)
# The files of the image of examples/postgresql-ha.
PATRONI     := $(call cached,patroni,tools/patroni-image.sh examples/postgresql-ha/Dockerfile)/root.tar.gz

deps: packages runtime $(LINT) $(BUF) $(ACTIONLINT) $(GOTESTSUM) $(CFSSL) $(DOCKER) $(PROMTOOL) ## install system packages, and build the runtime and the tools

# build-tool builds in the folder $(1) of tools/. A tool that runs only for seconds compiles faster without optimizations.
build-tool  = CGO_ENABLED=0 $(GO) build -C tools/$(1) -buildvcs=false -ldflags '-s -w'
UNOPTIMIZED := '-gcflags=all=-N -l -dwarf=false' -gcflags=std=-dwarf=false

# "make test" needs only this one, which therefore shares the standard library with the product.
$(GOTESTSUM):
	$(PRODUCT) $(call build-tool,gotestsum) -o $@ gotest.tools/gotestsum

$(LINT):
	$(call build-tool,lint) -o $@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

$(BUF):
	$(call build-tool,buf) $(UNOPTIMIZED) -o $@ github.com/bufbuild/buf/cmd/buf

$(ACTIONLINT) $(CFSSL):
	$(call build-tool,$(@F)) $(UNOPTIMIZED) -o $(@D)/ tool

$(GOVULNCHECK):
	$(call build-tool,govulncheck) -o $(@D)/ tool

$(NFPM):
	$(call build-tool,nfpm) -o $@ .

$(RCLONE):
	$(PRODUCT) $(call build-tool,rclone) -o $@ .

$(CLIENTS)/%:
	$(call build-tool,dockerclients/$*) $(UNOPTIMIZED) -o $@ .

$(DOCKERODE)/.done:
	@tools/packages.sh npm=npm
	@mkdir -p $(@D) && cp tools/dockerclients/dockerode/package*.json $(@D)
	cd $(@D) && npm ci --ignore-scripts --omit=optional --no-audit --no-fund
	@touch $@

$(OLD_NFT)/nft:
	tools/old-nft.sh $(@D)

$(WINE)/.done:
	@tools/packages.sh mmdebstrap=mmdebstrap
	tools/wine.sh $(@D)
	@touch $@

$(FIREWALLD)/.done:
	@tools/packages.sh mmdebstrap=mmdebstrap
	tools/firewalld.sh $(@D)
	@touch $@

.PHONY: firewalld-root
firewalld-root: $(FIREWALLD)/.done

# Debian 12 has these two in the packages of their daemons.
$(CACHE)/docker/docker:
	tools/debian-program.sh $@ docker-cli docker.io

$(CACHE)/promtool/promtool:
	tools/debian-program.sh $@ promtool prometheus

$(LEGO) $(PEBBLE) $(PROMETHEUS):
	tools/debian-program.sh $@ $(@F)

$(TRAEFIK) $(VAULT) $(WEED):
	tools/conda-program.sh $@ $(subst -,=,$(notdir $(@D)))

NODE_MODULES := integration/browser/node_modules/.package-lock.json

$(NODE_MODULES): integration/browser/package-lock.json
	@tools/packages.sh npm=npm
	cd integration/browser && npm ci --ignore-scripts --no-audit --no-fund

$(PATRONI):
	@tools/packages.sh mmdebstrap=mmdebstrap
	tools/patroni-image.sh examples/postgresql-ha/Dockerfile $@
