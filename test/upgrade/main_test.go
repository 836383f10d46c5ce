package upgrade

import (
	"errors"
	"path/filepath"
	"sync"
	"testing"

	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// noDebugInfo is a build flag that makes linking faster.
const noDebugInfo = "-ldflags=-w"

// The builds: the one of these sources, the one after it, which knows one more kind of
// command (cluster/next.go), and five releases before.
var builds = map[string]func() (string, error){
	next: sync.OnceValues(func() (string, error) {
		return harness.Build("", filepath.Join(harness.Scratch(), next), "-tags", "bsmtpd_next", noDebugInfo)
	}),
	older:     sync.OnceValues(func() (string, error) { return buildReleased(harness.Scratch(), older, beforeFilter) }),
	last:      sync.OnceValues(func() (string, error) { return buildReleased(harness.Scratch(), last, beforeRelay) }),
	relaying:  sync.OnceValues(func() (string, error) { return buildReleased(harness.Scratch(), relaying, firstRelay) }),
	pageless:  sync.OnceValues(func() (string, error) { return buildReleased(harness.Scratch(), pageless, beforePages) }),
	version13: sync.OnceValues(func() (string, error) { return buildReleased(harness.Scratch(), version13, beforeStamps) }),
}

const (
	this      = "bsmtpd"
	next      = "bsmtpd-next"
	older     = "bsmtpd-older"
	last      = "bsmtpd-last"
	relaying  = "bsmtpd-relay"
	pageless  = "bsmtpd-pageless"
	version13 = "bsmtpd-13"
)

func program(t testing.TB, name string) string {
	t.Helper()
	if name == this {
		return harness.Program(t)
	}
	bin, err := builds[name]()
	if errors.Is(err, errNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return bin
}
