# The checks and suites of tests. Each runs alone too; tiers.mk combines them.

.PHONY: lint proto-lint proto-current mod-current workflow-lint cross verify alerts quick machine old-nft invariants unit race unit-code unit-machine \
	race-build conditions sim virtualtime cli released security browser lab-programs lab-releases lab-test quorum windows-programs wine-test soak-short bench-short fuzz fuzz-short

# Each phase stores its times and results here.
RESULTS := bin/test

# phase runs the commands $(2) under the name $(1). It prints and stores whether they have failed, their duration and their CPU time.
phase = @echo "== $(1)"; mkdir -p $(RESULTS); name="$(1)" status=0 TIMEFORMAT='%0R %0U %0S'; \
	{ times=$$({ time { ($(2)) >&3 2>&4 3>&- 4>&-; }; } 2>&1); } 3>&1 4>&2 || { status=$$?; name+=" (FAILED)"; }; \
	read -r seconds user system <<<"$${times\#\#*$$'\n'}"; echo "== $$name: $$seconds s, CPU $$((user + system)) s"; \
	printf '%s\t%d\t%d\n' "$$name" $$seconds $$((user + system)) >>$(RESULTS)/phases; exit $$status

# Root can install all that tests need, so an unmet need is a failure. See internal/testenv.
export SKEP_TEST_STRICT ?= $(if $(filter 0,$(shell id -u)),1)
# The property tests draw the same cases in each run. With 0, as in the long tests, they draw other ones each time.
export RAPID_SEED ?= 1

# gotest runs "go test" with the flags and packages that follow, and stores the results as $(1).json. The linter has the
# analyzers of "go vet", which "go test" would otherwise run again. The timeout ends a package that hangs: beside other phases,
# one can take four times as long as alone.
gotest = $(PRODUCT) $(GOTESTSUM) --format pkgname --format-icons text --format-hide-empty-pkg --hide-summary skipped \
	--jsonfile '$(abspath $(RESULTS))/$(1).json' -- -vet=off -ldflags=-s -timeout 40m
# gorace is gotest with the race detector, which needs cgo.
gorace = $(subst $(PRODUCT),CGO_ENABLED=1,$(gotest)) -race

# --- packages ---

# tested lists the packages with tests among the patterns $(1), as ./DIR.
tested = $(subst $(MODULE),.,$(shell $(GO) list -e -find -tags lab -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(1)))

# Suites that need no lab hosts; each is a folder of integration/ and a target.
SUITES := sim virtualtime cli released security browser
# The packages outside the suites.
UNITS = $(filter-out $(SUITES:%=./integration/%) ./integration/lab/% ./integration/released/%,$(call tested,./...))
# Go reuses the result of a test until its code or a file that it reads changes. It does not see the kernel and other
# programs, so these packages run each time.
MACHINE_UNITS = $(filter $(shell tools/machine-packages.sh),$(UNITS))

# --- checks of the sources ---

SOURCE_CHECKS := lint proto-lint proto-current mod-current workflow-lint

# One linter runs on a machine at a time. Without the flag, a second one fails instead of waiting.
lint: $(LINT) ## golangci-lint, which includes go vet
	$(call phase,lint,$(LESS_GC) $(PRODUCT) $(LINT) run --allow-serial-runners --build-tags lab ./...)

proto-lint: $(BUF)
	$(call phase,buf lint,$(BUF) lint)

proto-current: $(BUF)
	$(call phase,generated code is current,$(PRODUCT) tools/proto-current.sh $(BUF))

mod-current:
	$(call phase,modules are tidy and verified,$(GO) mod tidy -diff && $(GO) mod verify)

# actionlint would use shellcheck and pyflakes only where they happen to be installed.
workflow-lint: $(ACTIONLINT)
	$(call phase,workflows,$(ACTIONLINT) -shellcheck= -pyflakes= .github/workflows/*.yml examples/pipeline/deploy.yml)

CROSS_SYSTEMS ?= $(CLIENT_SYSTEMS)

cross: ## build and vet ctl for macOS and Windows
	$(call phase,macOS and Windows,$(PRODUCT) tools/cross.sh $(CROSS_SYSTEMS))

verify: $(LINT) $(GOTESTSUM) ## the linter, tests and fuzz target of skep-verify
	$(call phase,skep-verify,cd tools/verify && $(GO) mod tidy -diff && $(LESS_GC) $(PRODUCT) $(LINT) run --allow-serial-runners && \
		$(call gotest,verify) . && $(PRODUCT) ../fuzz.sh $(FUZZES)x)

alerts: $(PROMTOOL) ## the alerting rules for Prometheus
	$(call phase,alerts,$(PROMTOOL) test rules packaging/alerts_test.yml)

# --- unit tests ---

quick: $(GOTESTSUM)
	$(call phase,quick tests,SKEP_TEST_STRICT= SKEP_TEST_LONG= $(call gotest,quick) -short -p $$(($$(nproc) + 1)) ./...)

machine: build runtime $(GOTESTSUM) ## the unit tests that use containers, the kernel or other programs (as root)
	$(call phase,unit tests that use the machine,$(call gotest,machine) -p 3 -tags lab -count=1 $(MACHINE_UNITS))

old-nft: as-root $(OLD_NFT)/nft $(GOTESTSUM) ## the tests of container networks with nftables 0.9.8 (as root)
	$(call phase,networks with the oldest nft,PATH="$(OLD_NFT):$$PATH" $(call gotest,old-nft) -count=1 $(addprefix ./agent/network/,. nftables router check))

# The linter does not see the files with this tag, so "go test" runs all analyzers of "go vet".
invariants: $(GOTESTSUM)
	$(call phase,invariants,$(call gotest,invariants) -vet=all -tags invariants ./manager/store)

unit race: unit-code unit-machine invariants ## all unit tests under the race detector

race-build:
	$(call phase,build with the race detector,CGO_ENABLED=1 $(GO) build -race $(UNITS))

unit-code: $(GOTESTSUM)
	$(call phase,race,$(call gorace,unit-code) $(filter-out $(MACHINE_UNITS),$(UNITS)))

unit-machine: build runtime $(GOTESTSUM)
	$(call phase,race on the machine,$(call gorace,unit-machine) -count=1 $(MACHINE_UNITS))

FUZZTIME ?= 30s
FUZZES   ?= 2000

fuzz: ## run every fuzz target for FUZZTIME, guided by coverage
	$(call phase,guided fuzzing,tools/fuzz.sh $(FUZZTIME) && cd tools/verify && ../fuzz.sh $(FUZZTIME))

fuzz-short: ## run every fuzz target FUZZES times
	$(call phase,fuzz,$(PRODUCT) tools/fuzz.sh $(FUZZES)x)

# --- suites without lab hosts ---

# Random tests are left out, because they need a condition only in some runs.
conditions: ## each condition in the planner of services has a test
	$(call phase,conditions of the planner,$(PRODUCT) $(GO) run ./integration/cmd/conditions \
		-skip 'Invariants|TestARevisionThatCannotBePrepared|NeverPassTheirCheck|TestMovesEnd' \
		$(filter-out %_test.go %/failures.go manager/orchestrate/job%,$(wildcard manager/orchestrate/*.go)))

sim: $(GOTESTSUM) ## the seeded simulator
	$(call phase,sim,$(LESS_GC) $(call gotest,sim) ./integration/sim)

virtualtime: $(GOTESTSUM) ## whole nodes with the virtual time of testing/synctest
	$(call phase,virtualtime,$(LESS_GC) $(call gotest,virtualtime) ./integration/virtualtime)

cli: $(GOTESTSUM) $(CFSSL) $(DOCKER) $(VERIFY) ## scripts that run ctl, most with real daemons
	$(call phase,cli,PATH="$(dir $(VERIFY)):$(dir $(CFSSL)):$$PATH:$(dir $(DOCKER))" $(call gotest,cli) -count=1 ./integration/cli)

released: $(RESTIC) $(GOTESTSUM) ## data and clients of the released versions still work
	$(call phase,released,SKEP_RESTIC=$(RESTIC) $(call gotest,released) -count=1 ./integration/released)

security: $(GOTESTSUM) ## attacks on a swarm of real processes
	$(call phase,security,$(call gotest,security) -count=1 ./integration/security)

browser: build $(NODE_MODULES) $(GOTESTSUM) ## the web UI and logins in Chromium; leaves a picture of each page in bin/screens
	$(call phase,browser,tools/packages.sh $(BROWSER_PACKAGES) && mkdir -p bin/screens && \
		SKEP_BIN=$(CURDIR)/bin/ctl SCREENS=$(CURDIR)/bin/screens $(call gotest,browser) -tags lab -count=1 -exec $(CURDIR)/tools/offline.sh ./integration/browser)

# --- suites on lab hosts ---

lab-programs: packages build runtime bin/csidriver $(BUNDLE) $(NFPM) $(RCLONE) $(DOCKER) $(CLIENTS)/prometheus $(CLIENTS)/moby $(GOTESTSUM)

# golab is gotest in the environment in which tests find the programs.
golab = SKEP_BIN=$(CURDIR)/bin/ctl SKEP_BUNDLE=$(BUNDLE) SKEP_NFPM=$(NFPM) SKEP_RCLONE=$(RCLONE) SKEP_DOCKER=$(DOCKER) SKEP_CLIENTS=$(CLIENTS) \
	SKEP_OLD_NFT=$(OLD_NFT) SKEP_PATRONI=$(PATRONI) \
	SKEP_TRAEFIK=$(TRAEFIK) SKEP_VAULT=$(VAULT) SKEP_LEGO=$(LEGO) SKEP_PEBBLE=$(PEBBLE) SKEP_WEED=$(WEED) \
	SKEP_PROMETHEUS=$(PROMETHEUS) SKEP_PROMTOOL=$(PROMTOOL) SKEP_FIREWALLD=$(FIREWALLD) \
	SKEP_DOCKERODE=$(DOCKERODE) SKEP_WINE=$(WINE) SKEP_WINDOWS=$(CURDIR)/bin/windows $(gotest) -tags lab -count=1

# The suites that take longest begin first.
LAB_SUITES = $(addprefix ./integration/lab/,membership walkthrough networks upgrade) \
	$(call tested,./integration/lab/... ./integration/security ./integration/released/record)

lab-releases: lab-programs
	$(call phase,build of releases,$(call golab,lab-releases) -run TheReleasedProgramsBuild ./integration/lab/upgrade)

lab-test: as-root lab-releases ## tests on several hosts made of network namespaces (as root)
	$(call phase,lab,$(call golab,lab) -p 3 $(filter-out %/quorum,$(LAB_SUITES)))

quorum: as-root lab-packages build runtime $(GOTESTSUM) ## losses of managers, hosts and clocks while clients write (as root)
	$(call phase,quorum,$(call golab,quorum) ./integration/lab/quorum)

windows-programs: $(WINE)/.done
	GOOS=windows GOARCH=amd64 $(STATIC) -o bin/windows/ ./cmd/ctl ./integration/internal/wine/probe

wine-test: as-root lab-programs windows-programs ## ctl for Windows under Wine, with a swarm on lab hosts (as root)
	$(call phase,wine,SKEP_TEST_LONG=1 $(call golab,wine) -p 1 -run ProgramForWindows ./integration/lab/windows ./integration/lab/machine)

soak-short: ## soak for 90 seconds (as root)
	$(call phase,soak,$(MAKE) soak DURATION=90s)

bench-short: bin/bench ## run each benchmark once with small sizes, to check that it works
	$(call phase,bench,bin/bench -short)
