package soak

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

var (
	minutes     = flag.Float64("minutes", 1.2, "how long the week takes")
	rate        = flag.Float64("rate", 8, "messages in a second of a busy hour")
	interactive = flag.Bool("stay", false, "go on after the week, until Ctrl-C, so that one can log in and look")
	portalAddr  = flag.String("pages", "127.0.0.1:8027", "with -stay: IP:PORT of the portal and the API; the next two ports are for SMTP")
	reportFile  = flag.String("report", "", "file that gets the page about the week")
)

var netnsErr error // why namespaces are unavailable; nil if they work

func TestMain(m *testing.M) {
	harness.Main(func() int {
		if tier.Pick(true, true, false) {
			return m.Run() // every test skips, so no namespaces are needed
		}
		var hostAddrs []string
		if *interactive {
			for _, fwd := range portForwards() {
				hostAddrs = append(hostAddrs, fwd.addr)
			}
		}
		code, run, err := netns.Enter(hostAddrs...)
		if !run {
			return code
		}
		netnsErr = err
		code = m.Run()
		if netnsErr == nil {
			netns.KillOthers()
		}
		if code != 0 {
			keepDir := filepath.Join(os.TempDir(), fmt.Sprint("bsmtpd-kept-provider-", os.Getpid()))
			os.Rename(harness.Scratch(), keepDir)
			fmt.Fprintln(os.Stderr, "logs and data are kept in", keepDir)
		}
		return code
	})
}

// logf prints a progress line immediately, unlike t.Log.
func logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "provider: "+format+"\n", args...)
}
