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

// builds has a function that compiles each build other than the current one. buildNext simulates a future release
// with one more command type (cluster/next.go). The others are five earlier releases.
var builds = map[string]func() (string, error){
	buildNext: sync.OnceValues(func() (string, error) {
		return harness.Build("", filepath.Join(harness.Scratch(), buildNext), "-tags", "bsmtpd_next", noDebugInfo)
	}),
	buildPreFilter:  sync.OnceValues(func() (string, error) { return buildRelease(harness.Scratch(), buildPreFilter, commitPreFilter) }),
	buildPreRelay:   sync.OnceValues(func() (string, error) { return buildRelease(harness.Scratch(), buildPreRelay, commitPreRelay) }),
	buildFirstRelay: sync.OnceValues(func() (string, error) { return buildRelease(harness.Scratch(), buildFirstRelay, commitFirstRelay) }),
	buildPrePortal:  sync.OnceValues(func() (string, error) { return buildRelease(harness.Scratch(), buildPrePortal, commitPrePortal) }),
	buildProtocol13: sync.OnceValues(func() (string, error) { return buildRelease(harness.Scratch(), buildProtocol13, commitProtocol13) }),
}

const (
	buildCurrent    = "bsmtpd"
	buildNext       = "bsmtpd-next"
	buildPreFilter  = "bsmtpd-older"
	buildPreRelay   = "bsmtpd-last"
	buildFirstRelay = "bsmtpd-relay"
	buildPrePortal  = "bsmtpd-pageless"
	buildProtocol13 = "bsmtpd-13"
)

func binaryFor(t testing.TB, name string) string {
	t.Helper()
	if name == buildCurrent {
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
