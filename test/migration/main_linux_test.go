package migration

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

var seedCount = flag.Uint64("seeds", 0, "number of seeds, starting at -seed; 0: one if -seed is set, otherwise as the test tier says")

// maxReported limits the differences that are shown for one seed.
const maxReported = 30

var netnsErr error // why network namespaces are unavailable; nil if they work

func TestMain(m *testing.M) {
	if tier.Pick(false, true, true) { // in the unit tier every test skips
		code, run, err := netns.Enter()
		if !run {
			os.Exit(code)
		}
		netnsErr = err
	}
	harness.Main(m.Run)
}

// B42: After a migration, bsmtpd accepts the same mail as Postfix, and delivers it to the same recipients, hosts and ports
// with the same TLS requirement, unless the migration has reported a problem with that mail. Customers keep ETRN, their
// message sizes, recipient counts and sender addresses, unless it has reported the change.
func TestMigratedServerMatchesPostfix(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	harness.Need(t, "postfix", "postfix")
	harness.NeedRoot(t, "Postfix")
	if netnsErr != nil {
		t.Skipf("this test needs network namespaces: %v", netnsErr)
	}
	harness.Program(t) // the build needs the system's files
	n := startNetwork(t)
	addUnixUsers(t)

	count, chosen := tier.Seeds[uint64](0, 8, 25), false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "seed" || f.Name == "seeds" })
	if chosen {
		count = max(*seedCount, 1)
	}
	var withProblems uint64
	for seed := harness.Seed(); seed < harness.Seed()+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if checkSeed(t, n, seed) > 0 {
				withProblems++
			}
		})
	}
	t.Logf("%d of %d seeds have problems", withProblems, count)
	if fixedSeeds := !chosen && tier.Pick(true, true, false); fixedSeeds && withProblems >= count/2 {
		t.Error("most seeds must be free of problems, because a problem excuses differences")
	}
}

// checkSeed compares the servers for one configuration, and returns the number of problems that the migration reported.
func checkSeed(t *testing.T, n *network, seed uint64) int {
	c, report := generate(seed), ""
	defer func() {
		if t.Failed() || harness.Verbose() {
			t.Logf("repeat with -seed %d\n%s--- bsmtpd migrate postfix\n%s", seed, c, report)
		}
	}()
	probes := c.probes()
	want, refusals := observePostfix(t, n, c, probes)
	m := migrate(t, c)
	report = m.report
	got := m.observe(n, probes)
	if len(c.requests) > 0 {
		m.checkRequests(n, c.requests, refusals)
	}

	var delivered, undecided, excused, failed int
	for i, p := range probes {
		if want[i].undecided {
			undecided++
		} else if len(want[i].deliveries) > 0 {
			delivered++
		}
		d, differs := compare(p, want[i], got[i])
		why := d.danger()
		switch {
		case !differs, why == "" && d.isDeliberate(report):
			continue
		case why == "" && slices.ContainsFunc(m.problems, func(p problem) bool { return p.concerns(d, c) }):
			excused++
			continue
		case why == "":
			why = "no problem was reported"
		}
		if failed++; failed <= maxReported {
			t.Errorf("%s: %s\n  Postfix: %s\n  bsmtpd:  %s", p, why, want[i], got[i])
		}
	}
	t.Logf("%d probes: Postfix delivers %d and defers %d; %d differences fail, and %d problems excuse %d",
		len(probes), delivered, undecided, failed, len(m.problems), excused)
	if delivered+undecided == 0 {
		t.Error("Postfix delivered nothing")
	}
	return len(m.problems)
}
