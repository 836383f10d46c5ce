package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// build is a version of the program: the working tree, or the Git commit of a release.
type build string

const (
	buildCurrent  build = "current"
	buildPrevious build = "cef093c9" // an upgrade from it defers no mail, and can be rolled back

	// The older releases are compiled only to write their fixtures.
	buildProtocol24 build = "565044b6" // release 1.1.0
	buildProtocol23 build = "9f36cb4d" // the last in which an account's routes share one schedule
	buildProtocol22 build = "d16fd1eb" // the first with backup repositories and object stores
	buildProtocol13 build = "b6beae44" // formats 5 and 6; log entries carry no protocol version
	buildFormat4    build = "6f0c8b08" // format 4; it has no filter yet
	buildProtocol1  build = "6bf927dd" // format 3; the first with clusters and backups
	buildFormat2    build = "fe78a023"
)

// releases lists the releases, oldest first.
var releases = []build{buildFormat2, buildProtocol1, buildFormat4, buildProtocol13, buildProtocol22, buildProtocol23, buildProtocol24, buildPrevious}

func (b build) isAtLeast(release build) bool {
	return slices.Index(releases, b) >= slices.Index(releases, release)
}

// compiled has a function for each release in use, which compiles it once.
var compiled sync.Map

// errNoHistory means that this checkout lacks the Git history needed to build earlier releases.
var errNoHistory = errors.New("the sources of older releases are not here")

// binary returns the path of the program. It skips the test if the sources of a release are missing.
func (b build) binary(t testing.TB) string {
	t.Helper()
	if b == buildCurrent {
		return harness.Program(t)
	}
	compile, _ := compiled.LoadOrStore(b, sync.OnceValues(b.compile))
	bin, err := compile.(func() (string, error))()
	if errors.Is(err, errNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// compile builds a release and returns the path of the binary.
func (b build) compile() (string, error) {
	bin := filepath.Join(harness.Scratch(), "bsmtpd-"+string(b))
	archive, sources := bin+".tar", bin+"-sources"
	root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return "", errNoHistory
	}
	cmd := exec.Command("git", "archive", "--output", archive, string(b))
	cmd.Dir = strings.TrimSuffix(string(root), "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", errNoHistory, out)
	}
	if err := os.Mkdir(sources, 0o700); err != nil {
		return "", err
	}
	if out, err := exec.Command("tar", "-xf", archive, "-C", sources).CombinedOutput(); err != nil {
		return "", fmt.Errorf("tar: %w: %s", err, out)
	}
	return harness.Build(sources, bin, "-ldflags=-w") // linking is faster without debug information
}
