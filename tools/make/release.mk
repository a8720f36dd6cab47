# Packages, releases and their checks. See docs/dev/release.md.

.PHONY: deb deb-lint vm-test release release-files release-record release-check $(addprefix release-check-,tests deps root rpm arm64 sources rebuild)

deb: build runtime $(NFPM) ## build the Debian package into bin/, reproducibly
	@packaging/deb.sh bin $(NFPM) bin

deb-lint: deb ## check the newest package with lintian
	@tools/packages.sh lintian=lintian
	lintian --fail-on warning "$$(ls -t bin/skep_*.deb | head -n 1)"

# DEBIAN lists the releases that "make vm-test" boots. Each part is a script in integration/vm, and starts its own new machines.
ALL_DEBIAN := bookworm trixie
DEBIAN     ?= $(ALL_DEBIAN)
VM_PARTS   := package one-file programs network health csi-nfs
VM_TARGETS := $(addprefix vm-test-,$(VM_PARTS) hardened old-kernel arm64)

vm-test: as-root ## the Debian package and the self-contained binary on virtual machines of each release in DEBIAN, and on three other systems; vm-test-NAME runs one part (as root; not part of CI)
	@$(MAKE) --keep-going $(VM_TARGETS)

$(VM_PARTS:%=vm-test-%): vm-test-%: as-root $(DEBIAN:%=vm-image-%)
	$(call forget-pass,$@,$(filter-out $(DEBIAN),$(ALL_DEBIAN)))
	@failed=0; for release in $(DEBIAN); do echo "== $* on $$release"; $(CACHE)/vm-$$release/run.sh $* || failed=1; done; exit $$failed
	$(call record-pass,$@,$(filter-out $(DEBIAN),$(ALL_DEBIAN)))

vm-test-hardened: as-root vm-image-hardened
	$(call forget-pass,$@)
	@$(CACHE)/vm-hardened/run.sh hardened
	$(call record-pass,$@)

vm-test-old-kernel: as-root vm-image-bullseye
	$(call forget-pass,$@)
	@$(CACHE)/vm-bullseye/run.sh old-kernel
	$(call record-pass,$@)

ARM64_PACKAGES := qemu-system-aarch64=qemu-system-arm mmdebstrap=mmdebstrap depmod=kmod

vm-test-arm64: as-root
	@tools/packages.sh $(ARM64_PACKAGES) aarch64-linux-gnu-gcc=gcc-aarch64-linux-gnu pkg-config=pkg-config
	GOARCH=arm64 $(PRODUCT) $(GO) build -ldflags '-s -w' -o bin/arm64/ ./cmd/ctl
	GOARCH=arm64 $(call go-containerd,build) -ldflags '-s -w' -o $(CURDIR)/bin/arm64/ $(CONTAINERD)/containerd
	GOARCH=arm64 $(call go-shim,build) -ldflags '-s -w' -o $(CURDIR)/bin/arm64/ $(CONTAINERD)/containerd-shim-runc-v2
	integration/vm/arm64-runc.sh $(CURDIR)/bin/arm64/runc
	$(call forget-pass,$@)
	$(PRODUCT) integration/vm/arm64.sh bin/arm64
	$(call record-pass,$@)

vm-image-%: VM = $(CACHE)/vm-$*
vm-image-%: lab-packages deb one-file
	@tools/packages.sh qemu-system-x86_64=qemu-system-x86 qemu-img=qemu-utils mmdebstrap=mmdebstrap ssh=openssh-client curl=curl
	@mkdir -p $(VM) && $(PRODUCT) $(GO) build -o $(VM)/registry ./integration/vm/registry
	integration/vm/image.sh $(VM) $* "$$(ls -t bin/skep_*.deb | head -n 1)" bin/one-file/ctl

# KEY is the SSH key that signs the release, and RELEASE its folder. With PUBLIC_KEY, the files are the same, but have no signature.
RELEASE ?= bin/release/$(VERSION)
CROSS   := x86_64-linux-gnu-gcc=gcc-x86-64-linux-gnu aarch64-linux-gnu-gcc=gcc-aarch64-linux-gnu

release: ## build the release of this commit into bin/release/, signed with KEY=FILE
	@tools/packages.sh $(BUILD_PACKAGES) $(CROSS) ssh-keygen=openssh-client
	@$(MAKE) release-files

release-files: $(NFPM)
	@CACHE=$(CACHE) NFPM=$(NFPM) RUNTIME_TAGS='$(RUNTIME_TAGS)' SHIM_TAGS='$(SHIM_TAGS)' RESTIC_TAGS='$(RESTIC_TAGS)' FIPS=$(FIPS) CLIENT_SYSTEMS='$(CLIENT_SYSTEMS)' packaging/release/release.sh $(if $(PUBLIC_KEY),--unsigned-for '$(PUBLIC_KEY)',$(if $(KEY),--key $(KEY))) $(RELEASE)

release-record: as-root release-check-tests lab-packages build runtime bin/csidriver $(RCLONE) ## write what this commit, a release, offers and stores into integration/released (as root)
	@tools/packages.sh curl=curl openssl=openssl pgrep=procps
	SKEP_BIN=$(CURDIR)/bin/ctl SKEP_RCLONE=$(RCLONE) SKEP_RECORD=$(CURDIR)/integration/released/testdata/$(VERSION) $(PRODUCT) $(GO) test -tags lab -count=1 -timeout 20m ./integration/released/record
	@PASSED=$(PASSED) tools/passed.sh check $(RELEASE_TESTS) >integration/released/testdata/$(VERSION)/passed.tsv

release-check: release-check-tests release-check-deps release-check-root release-check-rpm release-check-arm64 release-check-sources release-check-rebuild ## check the release in RELEASE: its tests, its dependencies, its root of Sigstore, its rpm, arm64, its sources, and a second build (as root; not part of CI)

# The targets that a release needs, each with the paths after whose change it has to run again. A release does not
# need vm-test-csi-nfs, which skips its tests unless you supply the image of the driver.
comma := ,
RELEASE_TESTS = ci=. soak=integration/cmd/soak $(patsubst %,%=integration/vm$(comma)packaging,$(filter-out vm-test-csi-nfs,$(VM_TARGETS))) \
	$(foreach part,$(LONG_PARTS),test-long-$(part)=$(subst $() ,$(comma),$(strip $($(part)_SUITES) $($(part)_INPUTS))))

release-check-tests:
	@PASSED=$(PASSED) tools/passed.sh check $(RELEASE_TESTS)

release-check-deps: $(GOVULNCHECK) ## look for newer patch versions and known vulnerabilities (flags in DEPCHECK)
	@tools/packages.sh $(BUILD_PACKAGES)
	$(PRODUCT) $(GO) run ./integration/cmd/depcheck -govulncheck $(GOVULNCHECK) -runtime-tags '$(RUNTIME_TAGS)' -require-db $(DEPCHECK)

release-check-root:
	@tools/packages.sh npm=npm jq=jq
	packaging/release/sigstore-root.sh check

release-check-rpm: $(NFPM)
	@tools/packages.sh rpm=rpm busybox=busybox-static
	NFPM=$(NFPM) packaging/release/check-rpm.sh $(RELEASE)

release-check-arm64:
	@tools/packages.sh $(ARM64_PACKAGES)
	$(PRODUCT) packaging/release/check-arm64.sh $(RELEASE)

release-check-sources:
	@tools/packages.sh dpkg-source=dpkg-dev
	packaging/release/check-sources.sh $(RELEASE)

release-check-rebuild:
	@tools/packages.sh mmdebstrap=mmdebstrap
	packaging/release/check-rebuild.sh $(RELEASE)
