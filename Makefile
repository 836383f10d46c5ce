# "make demo" shows bsmtpd at work and "make test" tests it. CONTRIBUTING.md describes every target.

GO ?= go
BIN = bin/bsmtpd
PACKAGED_BIN = bin/packaged/bsmtpd
PGO ?= deploy/bsmtpd.pgo

# With -trimpath the build cache also serves other checkouts. The tag omits pebble's C library for zstd, which
# the state store does not use.
COMMON_FLAGS = -trimpath -tags=pebblegozstd
override export GOFLAGS := $(COMMON_FLAGS) $(filter-out $(COMMON_FLAGS),$(or $(GOFLAGS),$(shell $(GO) env GOFLAGS 2>/dev/null)))

# The development targets share one configuration, so that each package is compiled once. It omits debug
# information, and cgo, whose external linker would slow down each of the many test binaries. Packages and
# benchmarks use cgo if there is a C compiler.
DEVELOPMENT = build site screens provider test test-integration test-long test-measurements lint fuzz sim chaos
$(DEVELOPMENT): export CGO_ENABLED ?= 0
$(DEVELOPMENT): override export GOFLAGS := -gcflags=all=-dwarf=false -ldflags=-w $(GOFLAGS)

# The compiler and the linker run faster if they collect garbage only near a memory limit.
export TOOL_ENV = GOGC=off GOMEMLIMIT=1GiB

.PHONY: build packaged pgo cache-notice install uninstall deb demo site screens cluster provider \
	test test-integration test-long test-measurements lint fuzz bench sim backlogs chaos clean

build: cache-notice
	$(TOOL_ENV) $(GO) build $(BUILD_FLAGS) -o "$(BIN)" ./cmd/bsmtpd

# packaged builds the program for install and deb, with profile-guided optimization (PGO).
packaged:
	@[ "$(PGO)" = off ] || echo "The first optimized build compiles all dependencies, which takes some minutes. PGO=off skips the optimization." >&2
	$(GO) build -pgo=$(PGO) $(BUILD_FLAGS) -o "$(PACKAGED_BIN)" ./cmd/bsmtpd

# pgo regenerates the profile from benchmarks. It needs an idle machine.
PGO_SCENARIOS = push,mx,accept4k-filtered,through,storm
comma = ,
pgo:
	rm -rf .cache/pgo
	$(GO) run ./test/bench -only $(PGO_SCENARIOS) -alone -rounds 1 -profile -results .cache/pgo $(BENCH)
	$(GO) run ./test/scripts/pgo deploy/bsmtpd.pgo $(patsubst %,.cache/pgo/%.pprof,$(subst $(comma), ,$(PGO_SCENARIOS)))

# If the largest dependency is not in the build cache, nearly everything has to be compiled.
cache-notice:
	@[ "$$(GOPROXY=off $(GO) list -f '{{.Stale}}' github.com/cockroachdb/pebble/v2 2>/dev/null)" = false ] || \
		echo "The first build downloads and compiles all dependencies, which takes some minutes. Later builds take seconds." >&2

# install copies the program, its systemd unit, manual pages and shell completion to DESTDIR/PREFIX
# (/usr/local), and keeps an existing configuration. deb packages the same files for Debian.
# deploy/scripts/install.sh and deb.sh describe the variables.
export PREFIX DESTDIR SYSCONFDIR PROGRAM VERSION MAINTAINER GO
install uninstall:
	deploy/scripts/install.sh $@

deb:
	deploy/scripts/deb.sh

# demo delivers some mail and exits. KEEP=1 make demo leaves a server with sample data running.
demo: build
	bin/bsmtpd demo $(if $(KEEP),--keep)

# site writes the manual as a searchable static site to .cache/site. It needs mdBook.
site:
	PATH="$(CURDIR)/.cache/mdbook/bin:$$PATH" $(GO) run ./test/scripts/site .cache/site

# screens writes a screenshot of every portal page to .cache/screens. It needs Chromium.
# To update the README's picture, copy console.png from there to doc.
screens: build
	rm -rf .cache/screens
	BSMTPD_TEST_TIER=long BSMTPD_TEST_PROGRAM=$(CURDIR)/bin/bsmtpd \
		$(GO) test ./test/browser -run Screens -count=1 -v -timeout 1h -screens $(CURDIR)/.cache/screens

# cluster runs three nodes on 127.0.0.2 to 127.0.0.4 until Ctrl-C.
cluster: build
	test/scripts/cluster.sh

# provider runs the soak test, a week at a small provider, and writes a report. It needs Linux and
# root. Example: SEED=17 MINUTES=20 make provider. With STAY=1 the portal stays up at PAGES (127.0.0.1:8027).
provider: build
	mkdir -p .cache && $(GO) test -c -o .cache/soak.test ./test/soak
	cd test/soak && PATH=$$PATH:/usr/sbin:/sbin BSMTPD_TEST_TIER=long BSMTPD_TEST_PROGRAM=$(CURDIR)/bin/bsmtpd \
		$(CURDIR)/.cache/soak.test -test.run Week -test.timeout 0 \
		-seed $(or $(SEED),0) -minutes $(or $(MINUTES),20) -rate $(or $(RATE),12) \
		-report $(CURDIR)/.cache/week.html $(if $(STAY),-stay) $(if $(PAGES),-pages $(PAGES))

# The three test tiers are described in CONTRIBUTING.md. Only "make test" runs with Go alone.
test: cache-notice
	test/scripts/test.sh unit

test-integration: cache-notice
	test/scripts/test.sh integration

# test-long continues where its last run stopped. test/scripts/long.sh describes STAGES, SCALE and RESTART.
test-long: cache-notice
	test/scripts/long.sh

# test-measurements runs each test that measures something alone, RUNS (20) times. PACKAGES=./delivery selects packages.
test-measurements: cache-notice
	test/scripts/measurements.sh $(PACKAGES)

# lint runs gofmt, vet and staticcheck on all code, including tests.
lint:
	test/scripts/lint.sh

# fuzz runs every fuzz target with new inputs, each for FUZZ_SECONDS (10).
fuzz:
	test/scripts/fuzz.sh

# bench measures bsmtpd, Postfix and Exim side by side; see doc/reference/benchmarks.md. It needs root and an idle
# machine. Example: BENCH='-only accept4k -profile' make bench. PACKAGED=1 measures the packaged build.
bench: $(if $(PACKAGED),packaged)
	$(GO) run ./test/bench $(if $(PACKAGED),-bsmtpd "$(abspath $(PACKAGED_BIN))") $(BENCH)

# sim runs many simulation seeds. Example: SEEDS=2000 DAYS=3 TEST=TestClusterWorld make sim.
sim:
	SEEDS=$(or $(SEEDS),200) FROM=$(or $(FROM),1) DAYS=$(or $(DAYS),1) TEST=$(or $(TEST),TestWorld) test/scripts/sim.sh

# backlogs compares delivery with the previous release and Postfix. Example: SEEDS=1000 POSTFIX_SEEDS=0 make backlogs.
backlogs:
	test/scripts/backlogs.sh

# chaos kills, pauses and partitions real nodes, fills their disks, and checks that no mail is lost.
# It needs Linux and root. Example: SEED=17 MINUTES=30 NODES=5 make chaos.
chaos: build
	BSMTPD_TEST_TIER=long BSMTPD_TEST_PROGRAM=$(CURDIR)/bin/bsmtpd $(GO) test ./test/chaos -run NoMailIsLostUnderFaults -count=1 -v -timeout 24h \
		-seed $(or $(SEED),0) -minutes $(or $(MINUTES),10) -nodes $(or $(NODES),3)

clean:
	rm -rf bin .cache
