package soak

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

// patience is how long the box waits for what must come. Nothing here is a measurement.
const patience = 5 * time.Minute

var (
	seedFlag = flag.Uint64("seed", tier.Pick[uint64](1, 1, 0), "seed of the random choices; 0 picks a new one")
	minutes  = flag.Float64("minutes", 1.2, "how long the week takes")
	rate     = flag.Float64("rate", 8, "messages in a second of a busy hour")
	stay     = flag.Bool("stay", false, "go on after the week, until Ctrl-C, so that one can log in and look")
	pages    = flag.String("pages", "127.0.0.1:8027", "with -stay: IP:PORT of the pages and the API; the next two ports are for SMTP")
	report   = flag.String("report", "", "file that gets the page about the week")
)

var (
	none error  // why there can be no networks here
	home string // of the whole run
	seed uint64
)

// prefix begins the names of the folders of runs; the process's ID follows.
const prefix = "bsmtpd-provider-"

func TestMain(m *testing.M) {
	if tier.Pick(true, true, false) {
		os.Exit(m.Run()) // every test skips, so no namespaces are needed
	}
	flag.Parse()
	var ways []string
	if *stay {
		for _, d := range doors() {
			ways = append(ways, d.addr)
		}
	}
	code, run, err := netns.Enter(ways...)
	if !run {
		os.Exit(code)
	}
	none = err
	if seed = *seedFlag; seed == 0 {
		seed = rand.Uint64N(1_000_000) + 1
	}
	if home, err = harness.Home(prefix, 0o755); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code = m.Run()
	if none == nil {
		netns.Sweep()
	}
	if code == 0 {
		os.RemoveAll(home)
	} else { // the next run would sweep it
		kept := strings.Replace(home, prefix, "bsmtpd-kept-provider-", 1)
		os.Rename(home, kept)
		fmt.Fprintln(os.Stderr, "logs and data are kept in", kept)
	}
	os.Exit(code)
}

// chance is a stream of chance of its own for each part of the week.
func chance(part uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, part)) }

var built = sync.OnceValues(func() (string, error) { return harness.Program(home) })

// say prints a line of progress at once, which t.Log does not.
func say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "provider: "+format+"\n", args...)
}

// until asks again until it is so; an error names what was waited for.
func until(what string, so func() bool) error {
	for deadline := time.Now().Add(patience); !so(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("not within %s: %s", patience, what)
		}
	}
	return nil
}

// reached reports whether something listens there.
func reached(addr string) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err == nil {
		c.Close()
	}
	return err == nil
}
