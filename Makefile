# "make help" lists all targets. The files in tools/make have the rules behind the ones here.

include tools/make/settings.mk tools/make/programs.mk tools/make/suites.mk tools/make/tiers.mk tools/make/release.mk tools/make/develop.mk

.DEFAULT_GOAL := build
.PHONY: all build static one-file install demo test ci check test-long clean help

build all static: ## build bin/ctl, one static binary
	$(STATIC) -o bin/ctl ./cmd/ctl

one-file: build $(BUNDLE) ## build bin/one-file/ctl, which also contains containerd, its shim, runc, skep-verify and skep-restic
	@mkdir -p bin/one-file && rm -f bin/one-file/ctl
	cat bin/ctl $(BUNDLE) >bin/one-file/ctl && chmod 0755 bin/one-file/ctl

install: as-root one-file ## install it on this machine and start its daemon (as root)
	@tools/packages.sh $(NODE_PACKAGES)
	bin/one-file/ctl install

demo: as-root demo-build ## show a swarm on this machine while its hosts fail (as root)
	@bin/demo -bin $(CURDIR)/bin/ctl

test: ## the quick tests; any user, and only Go, git and make
	$(call tier,quick)

ci check: as-root test ci-rest ## also linters, containers, lab hosts, the browser and an upgrade (as root)

test-long: as-root ## all other tests, for hours; test-long-NAME runs one of the parts that test-long-parts lists (as root)
	@$(MAKE) --keep-going $(LONG_PARTS:%=test-long-%)

clean: ## remove bin/, but not the cached tools
	rm -rf bin

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z][a-z -]*:.*## / { if (file != FILENAME) print (file = FILENAME); printf "  %-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
