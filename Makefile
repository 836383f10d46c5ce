# Two commands for a fresh machine: "make demo" shows bsmtpd at work, "make test"
# checks it. CONTRIBUTING.md tells the rest.

GO ?= go

.PHONY: build install uninstall deb demo screens cluster provider test lint fuzz bench sim chaos clean

build:
	$(GO) build -trimpath -o bin/bsmtpd ./cmd/bsmtpd

# install puts the program, its unit, manual pages and completion below PREFIX (/usr/local), or
# DESTDIR/PREFIX for another machine; what an operator has configured stays. deb makes a Debian package
# of the same files: VERSION and MAINTAINER say more than git knows. See deploy/scripts/install.sh and deb.sh.
export PREFIX DESTDIR SYSCONFDIR PROGRAM VERSION MAINTAINER GO
install uninstall:
	deploy/scripts/install.sh $@

deb:
	deploy/scripts/deb.sh

# demo tells a story and ends; KEEP=1 make demo leaves a filled server running, with its pages.
demo: build
	bin/bsmtpd demo $(if $(KEEP),--keep)

# screens writes a picture of every page to .cache/screens; it needs Chromium.
screens: build
	rm -rf .cache/screens
	BSMTPD_TEST_PROGRAM=$(CURDIR)/bin/bsmtpd $(GO) test ./test/browser -run Screens -count=1 -v -screens $(CURDIR)/.cache/screens

# cluster runs three nodes on 127.0.0.2 to 127.0.0.4 until Ctrl-C.
cluster: build
	test/scripts/cluster.sh

# provider lets a week pass at a small provider, in networks of its own, on Linux as root, and writes a page
# about it: SEED=17 MINUTES=20 make provider. With STAY=1 it stays up for you to log in,
# at PAGES=127.0.0.1:8027.
provider: build
	mkdir -p .cache && $(GO) test -c -o .cache/provider.test ./test/soak
	cd test/soak && PATH=$$PATH:/usr/sbin:/sbin BSMTPD_TEST_PROGRAM=$(CURDIR)/bin/bsmtpd $(CURDIR)/.cache/provider.test \
		-test.run Week -test.timeout 0 -seed $(or $(SEED),0) -minutes $(or $(MINUTES),20) -rate $(or $(RATE),12) \
		-report $(CURDIR)/.cache/week.html $(if $(STAY),-stay) $(if $(PAGES),-pages $(PAGES))

test:
	test/scripts/test.sh

# lint is the part of test that needs no running: format, vet, staticcheck.
lint:
	test/scripts/lint.sh

# fuzz runs every fuzz target; FUZZ_SECONDS=60 make fuzz for longer.
fuzz:
	test/scripts/fuzz.sh

# bench measures bsmtpd and Postfix side by side, on a quiet machine, as root:
# doc/benchmarks.md. BENCH='-only accept4k -profile' make bench for a part.
bench:
	$(GO) run ./test/bench $(BENCH)

# sim lets many simulated worlds live; SEEDS=2000 DAYS=3 make sim for more, TEST=TestClusterWorld for clusters.
sim:
	SEEDS=$(or $(SEEDS),200) FROM=$(or $(FROM),1) DAYS=$(or $(DAYS),1) TEST=$(or $(TEST),TestWorld) test/scripts/sim.sh

# chaos kills, stops, cuts off and fills real nodes in networks of its own while a
# ledger is kept, on Linux as root: SEED=17 MINUTES=30 NODES=5 make chaos.
chaos:
	$(GO) test ./test/chaos -run Whatever -count=1 -v -timeout 24h \
		-seed $(or $(SEED),0) -minutes $(or $(MINUTES),10) -nodes $(or $(NODES),3)

clean:
	rm -rf bin .cache
