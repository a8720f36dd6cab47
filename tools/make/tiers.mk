# Which tier runs which suite, and in which order. See docs/dev/testing.md.

.PHONY: ci-rest phases ci-programs race-changed changed test-packages test-long-parts lab-long long-suites

TESTTABLE = $(PRODUCT) $(GO) run ./integration/cmd/testtable

# run-phases makes the targets $(1) and prints the table of their results, with the flags $(2) of testtable.
run-phases = failed=0; $(MAKE) --keep-going $(1) || failed=1; $(TESTTABLE) -seconds $$SECONDS $(2) $(RESULTS); exit $$failed
# tier does that without the results of former runs.
tier = @rm -rf $(RESULTS); $(run-phases)

# PASSED has the commit at which each target has last passed, for "make release-check". A recipe calls forget-pass before its tests, and
# record-pass after them, with the target $(1). If $(2) is not empty, the run is only a part of the target, and changes nothing.
PASSED  ?= $(CACHE)/passed
SOURCES := $(shell tools/passed.sh sources)
forget-pass = $(if $(strip $(2) $(NARROWED)),,@PASSED=$(PASSED) tools/passed.sh begin $(1))
record-pass = $(if $(strip $(2) $(NARROWED)),,@PASSED=$(PASSED) tools/passed.sh end $(1) $(SOURCES))
# NARROWED is not empty if make ignores errors, or if the environment selects only some tests or one seed.
NARROWED = $(findstring i,$(firstword -$(MAKEFLAGS))) $(filter -run% -skip% -short% -test.%,$(GOFLAGS)) $(SKEP_SIM_SEED)

# --- make ci ---

# BASE is the commit with which "make ci" and "make changed" compare.
BASE ?= main

# Tests on lab hosts mostly wait. In their pauses, these phases use the CPUs, at a lower priority. They can stand still
# for seconds, so none of them may depend on the wall clock.
BACKGROUND_PHASES := $(SOURCE_CHECKS) docs verify alerts sim virtualtime invariants cross CROSS_SYSTEMS='darwin/arm64 windows/amd64'
FOREGROUND_PHASES := lab-test machine cli released browser
# These run alone: the race detector uses all CPUs, and the managers of "quorum" have to be fast enough for its writers.
LAST_PHASES := race-changed quorum

# The part of "make ci" after "make test", whose results it needs to find lost tests.
ci-rest: as-root
	$(call forget-pass,ci)
	@$(call run-phases,phases,-check ci -long '$(LONG_PACKAGES)')
	$(call record-pass,ci)

# All that needs apt comes first, because only one process can use it at a time.
ci-programs: packages $(DOCKER) $(PROMTOOL)
	$(call phase,build of programs,$(MAKE) lab-programs $(CFSSL))

phases: ci-programs
	@set +m; failed=0; tools/background.sh $(MAKE) --keep-going $(BACKGROUND_PHASES) </dev/null & background=$$!; \
		$(MAKE) --keep-going $(FOREGROUND_PHASES) || failed=1; \
		wait $$background || failed=1; \
		$(MAKE) --keep-going $(LAST_PHASES) || failed=1; \
		exit $$failed

race-changed: $(GOTESTSUM) ## the quick tests of the packages whose files differ from BASE, under the race detector
	$(call phase,race in changed packages,changed=$$(tools/changed.sh --own $(BASE)) && \
		packages=$$(printf '%s\n' $(UNITS) | grep -Fx "$$changed" || true) && \
		if [ -n "$$packages" ]; then $(call gorace,race-changed) -short $$packages; else echo 'no package differs from $(BASE)'; fi)

# --- make test-long ---

LONG_PARTS := race race-machine fuzz histories faults networks hosts upgrade clients ctl-machine programs backups cluster-volumes production production-replicated failover lab

# A part runs its targets, and then its suites on lab hosts, one at a time. Parts that share a suite select their tests with flags.
# Its inputs are further folders that only this part tests.
race_TARGETS         := unit-code
race-machine_TARGETS := unit-machine
fuzz_TARGETS         := conditions fuzz FUZZTIME=3s
histories_TARGETS    := sim virtualtime
histories_INPUTS     := integration/sim integration/virtualtime
faults_TARGETS       := soak-short bench-short cross
faults_SUITES        := ./integration/lab/quorum ./integration/lab/membership ./integration/security
networks_SUITES      := ./integration/lab/networks
hosts_TARGETS        := old-nft firewalld-root
hosts_SUITES         := ./integration/lab/hosts ./agent/network
upgrade_TARGETS      := lab-releases
upgrade_SUITES       := ./integration/lab/upgrade
clients_TARGETS      := $(CLIENTS)/traefik $(DOCKERODE)/.done $(TRAEFIK) $(VAULT) $(LEGO) $(PEBBLE)
clients_SUITES       := ./integration/lab/clients ./integration/lab/docker ./integration/lab/suppliers
ctl-machine_TARGETS  := windows-programs
ctl-machine_SUITES   := ./integration/lab/machine ./integration/lab/windows
programs_TARGETS     := database-packages
programs_SUITES      := ./integration/lab/programs ./integration/lab/identity ./integration/lab/exclusive
backups_TARGETS      := backup-packages
backups_SUITES       := ./integration/lab/backups
cluster-volumes_TARGETS := fuse-packages $(WEED)
cluster-volumes_SUITES  := ./integration/lab/clustervolumes
production_TARGETS   := backup-packages $(TRAEFIK) $(LEGO) $(PEBBLE) $(PROMETHEUS) $(PROMTOOL)
production_SUITES    := ./integration/lab/production
production_INPUTS    := examples/production
production_FLAGS     := -skip OnAReplicatedDatabase
production-replicated_TARGETS := $(production_TARGETS) $(PATRONI)
production-replicated_SUITES  := $(production_SUITES)
production-replicated_INPUTS  := $(production_INPUTS) examples/postgresql-ha
production-replicated_FLAGS   := -run OnAReplicatedDatabase
failover_TARGETS     := $(PATRONI)
failover_SUITES      := ./integration/lab/failover
failover_INPUTS      := examples/postgresql-ha
# Each other suite that has long tests.
lab_SUITES = $(filter-out $(foreach part,$(filter-out lab,$(LONG_PARTS)),$($(part)_SUITES)), \
	$(sort $(patsubst %/,%,$(dir $(shell grep -lE 'testenv\.(Is)?Long\b' $(LAB_SUITES:%=%/*.go))))))

# The packages whose long tests a part runs.
LONG_PACKAGES = $(UNITS) $(histories_TARGETS:%=./integration/%) $(foreach part,$(LONG_PARTS),$($(part)_SUITES))

test-long-parts: ## list the parts of test-long
	@printf '%s\n' $(LONG_PARTS)

$(LONG_PARTS:%=test-long-%): export SKEP_TEST_LONG = 1
$(LONG_PARTS:%=test-long-%): export RAPID_SEED = 0
$(LONG_PARTS:%=test-long-%): test-long-%: as-root packages
	@tools/packages.sh rpm=rpm
	$(call forget-pass,$@,$(FAULTS))
	$(call tier,$($*_TARGETS) $(if $($*_SUITES),long-suites PART=$*),-check long -long '$($*_SUITES)')
	$(call record-pass,$@,$(FAULTS))

test-long-%:
	@echo 'there is no part "$*"; the parts are: $(LONG_PARTS)' >&2; exit 1

long-suites: lab-programs
	$(call phase,long tests on lab hosts,$(call golab,long) -p 1 $($(PART)_FLAGS) $($(PART)_SUITES))

lab-long: $(addprefix test-long-,histories faults networks hosts upgrade clients ctl-machine programs backups cluster-volumes production production-replicated failover lab) ## the parts of test-long with whole nodes (as root)

# --- make changed ---

changed: ## check all sources, and test the packages that differ from BASE (main) and those that depend on them
	@rm -rf $(RESULTS); packages=$$(tools/changed.sh $(BASE)); \
		[ -n "$$packages" ] || { echo "nothing differs from $(BASE); BASE=COMMIT compares with another commit"; exit; }; \
		$(call run-phases,$(SOURCE_CHECKS) test-packages PACKAGES="$$(sed 's|^$(MODULE)/||' <<<"$$packages" | tr '\n' ' ')")

# test-packages tests PACKAGES, which are directories, as "make ci" does.
selected = $(if $(PACKAGES),$(filter $(PACKAGES:%=./%),$($(1))))
CHANGED_MACHINE := $(call selected,MACHINE_UNITS)
CHANGED_CODE    := $(filter-out $(CHANGED_MACHINE),$(call selected,UNITS))
CHANGED_LABS    := $(filter-out %/quorum,$(call selected,LAB_SUITES))

test-packages: $(GOTESTSUM) $(notdir $(filter $(SUITES:%=integration/%) integration/lab/quorum,$(PACKAGES))) \
		$(if $(filter manager/store,$(PACKAGES)),invariants) $(if $(CHANGED_MACHINE),build runtime) $(if $(CHANGED_LABS),lab-programs)
	$(if $(CHANGED_CODE),$(call phase,unit,$(call gotest,unit) $(CHANGED_CODE)))
	$(if $(CHANGED_MACHINE),$(call phase,unit tests that use the machine,$(call gotest,machine) -tags lab -count=1 $(CHANGED_MACHINE)))
	$(if $(CHANGED_LABS),$(call phase,lab,$(call golab,lab) -p 3 $(CHANGED_LABS)))
