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
	minutes = flag.Float64("minutes", 1.2, "how long the week takes")
	rate    = flag.Float64("rate", 8, "messages in a second of a busy hour")
	stay    = flag.Bool("stay", false, "go on after the week, until Ctrl-C, so that one can log in and look")
	pages   = flag.String("pages", "127.0.0.1:8027", "with -stay: IP:PORT of the pages and the API; the next two ports are for SMTP")
	report  = flag.String("report", "", "file that gets the page about the week")
)

var none error // why there can be no networks here

func TestMain(m *testing.M) {
	harness.Main(func() int {
		if tier.Pick(true, true, false) {
			return m.Run() // every test skips, so no namespaces are needed
		}
		var ways []string
		if *stay {
			for _, d := range doors() {
				ways = append(ways, d.addr)
			}
		}
		code, run, err := netns.Enter(ways...)
		if !run {
			return code
		}
		none = err
		code = m.Run()
		if none == nil {
			netns.Sweep()
		}
		if code != 0 {
			kept := filepath.Join(os.TempDir(), fmt.Sprint("bsmtpd-kept-provider-", os.Getpid()))
			os.Rename(harness.Scratch(), kept)
			fmt.Fprintln(os.Stderr, "logs and data are kept in", kept)
		}
		return code
	})
}

// say prints a line of progress at once, which t.Log does not.
func say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "provider: "+format+"\n", args...)
}
