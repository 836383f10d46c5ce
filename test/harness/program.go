package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"bsmtpd/test/tier"
)

// Program returns the path of the bsmtpd binary: $BSMTPD_TEST_PROGRAM if that is set, otherwise a binary that is
// built on first use. A package that calls it must use Main.
func Program(t testing.TB) string {
	t.Helper()
	tier.NoCache()
	file, err := program()
	if err != nil {
		t.Fatal(err)
	}
	return file
}

var program = sync.OnceValues(func() (string, error) {
	if file := os.Getenv("BSMTPD_TEST_PROGRAM"); file != "" {
		return file, nil
	}
	return Build("", filepath.Join(Scratch(), "bsmtpd"))
})

// Build builds bsmtpd as file, with additional flags for "go build", and returns file. sources is a directory of the
// module to build; "" is the working directory. Build uses -trimpath as the Makefile does, so it reuses the build
// cache. It records no VCS information, which Git withholds in another user's checkout.
func Build(sources, file string, flags ...string) (string, error) {
	cmd := exec.Command("go", slices.Concat([]string{"build", "-trimpath", "-buildvcs=false"}, flags, []string{"-o", file, "bsmtpd/cmd/bsmtpd"})...)
	cmd.Dir = sources
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return file, nil
}
