package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"bsmtpd/test/harness"
)

// Commits of the earlier releases from which operators upgrade.
const (
	commitPreFilter  = "6bf927d" // protocol version 1, the target of "downgrade"
	commitPreRelay   = "e8d5255" // has the filter, but no outbound relay
	commitFirstRelay = "8cf72f2"
	commitPrePortal  = "f81c6fb" // has no user logins, only SMTP AUTH
	commitProtocol13 = "b6beae4" // protocol version 13, formats 5 and 6; log entries carry no protocol version
)

// errNoHistory means that this checkout lacks the Git history needed to build earlier releases.
var errNoHistory = errors.New("the sources of older releases are not here")

// buildRelease builds bsmtpd at the given Git commit and returns the path of the binary.
func buildRelease(dir, name, commit string) (string, error) {
	archive, bin := filepath.Join(dir, name+".tar"), filepath.Join(dir, name)
	root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return "", errNoHistory
	}
	cmd := exec.Command("git", "archive", "--output", archive, commit)
	cmd.Dir = string(root[:len(root)-1])
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", errNoHistory, out)
	}
	sources := filepath.Join(dir, name+"-sources")
	if err := os.Mkdir(sources, 0o700); err != nil {
		return "", err
	}
	if out, err := exec.Command("tar", "-xf", archive, "-C", sources).CombinedOutput(); err != nil {
		return "", fmt.Errorf("tar: %w: %s", err, out)
	}
	return harness.Build(sources, bin, noDebugInfo)
}
