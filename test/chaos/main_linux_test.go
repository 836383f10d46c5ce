package chaos

import (
	"flag"
	"os"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

var (
	minutes     = flag.Float64("minutes", float64(tier.Seeds(0, 0, 3)), "how long random faults are injected; 0: a short fixed list of faults instead")
	clusterSize = flag.Int("nodes", 3, "nodes of the cluster: 1, 3 or 5")
	onlyFaults  = flag.String("faults", "", "faults that the nemesis may choose, with commas between; empty: all")
	keepData    = flag.Bool("keep", false, "keep data directories and logs where the test passes, too")
)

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
