# Generated files, experiments and measurements.

.PHONY: proto docs command-reference picture man lab stability soak recovery bench bench-failover microbench cover

proto: $(BUF) ## generate the protobuf code
	$(PRODUCT) $(BUF) generate

docs: ## build the manual as a site into bin/site, without a network; fails for a broken link
	$(call phase,manual,tools/packages.sh $(DOCS_PACKAGES) && PYTHONDONTWRITEBYTECODE=1 PYTHONWARNINGS=ignore mkdocs build -f tools/site/mkdocs.yml)
	@echo 'To read it with search, run "python3 -m http.server -b 127.0.0.1 -d bin/site", and open http://127.0.0.1:8000'

command-reference: ## generate docs/reference/cli.md from the commands
	SKEP_WRITE_DOCS=1 $(PRODUCT) $(GO) test -count=1 -run TheCommandReferenceIsCurrent ./cli

picture: as-root lab-packages build runtime ## make docs/web-page.png from a swarm on lab hosts (as root)
	@tools/packages.sh chromium=chromium
	SKEP_BIN=$(CURDIR)/bin/ctl SKEP_PICTURE=$(CURDIR)/docs/web-page.png $(PRODUCT) $(GO) test -tags lab -count=1 -run TestPicture ./integration/lab/page

man: build ## generate the manual pages into bin/man/
	rm -rf bin/man && bin/ctl man bin/man

# HOSTS is the number of hosts. SWARM=3 creates a swarm with three managers on them.
lab: as-root lab-packages build runtime bin/lab ## start five hosts to experiment with (as root); SWARM=3 for three managers; bin/ctl lab down stops them
	@bin/lab up -hosts $(or $(HOSTS),5) -swarm $(or $(SWARM),0)

FOR ?= 1h

stability: as-root lab-packages build runtime bin/stability ## run three managers on a busy disk for FOR; fails if there is an election (as root)
	@bin/stability -bin $(CURDIR)/bin/ctl -for $(FOR)

# SEED selects the faults of a soak. 0 means a random seed, which is printed. SOAK_FLAGS has further flags of bin/soak.
SEED     ?= 0
DURATION ?= 1h

# The disks are mounted in a namespace of their own. A copy of the mount in another namespace would prevent the repair of a disk.
soak: as-root lab-packages build runtime bin/soak $(PROMETHEUS) ## inject faults into a swarm on lab hosts for DURATION and check its history (as root)
	$(call forget-pass,$@,$(filter-out 1h,$(DURATION)) $(SOAK_FLAGS))
	@unshare --mount bin/soak -bin $(CURDIR)/bin/ctl -prometheus $(PROMETHEUS) -for $(DURATION) -seed $(SEED) $(SOAK_FLAGS)
	$(call record-pass,$@,$(filter-out 1h,$(DURATION)) $(SOAK_FLAGS))

TRIALS ?= 20

recovery: as-root lab-packages build runtime bin/recovery ## measure recovery times on lab hosts, TRIALS of each (as root)
	@bin/recovery -bin $(CURDIR)/bin/ctl -trials $(TRIALS)

bench-failover: TRIALS = 3
bench-failover: as-root lab-packages build runtime $(PATRONI) ## measure the pauses of a highly available PostgreSQL on lab hosts, 3 or TRIALS of each (as root)
	@SKEP_PATRONI=$(PATRONI) $(PRODUCT) $(GO) test -tags lab -run '^$$' -bench . -benchtime $(TRIALS)x -timeout 0 ./integration/lab/failover

FORMAT ?= table

bench: packages backup-packages build runtime $(RCLONE) bin/csidriver bin/bench ## measure the control plane (as root; FORMAT=json, SCENARIO=deploy,roll; more flags in BENCH)
	@SKEP_RCLONE=$(RCLONE) bin/bench -format $(FORMAT) -scenario "$(SCENARIO)" $(BENCH)

microbench: ## the benchmarks of each package
	$(GO) test -run '^$$' -bench . -benchmem $(UNITS)

cover: ## print the coverage of the unit tests
	@mkdir -p bin
	$(GO) test -coverprofile bin/cover.out $(UNITS) && $(GO) tool cover -func bin/cover.out | tail -n 1
