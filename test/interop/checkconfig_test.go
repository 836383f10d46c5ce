package interop

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// Deployment tools validate a private copy of the configuration, and not always as the server's user.
func TestCheckConfigAcceptsWhatTheServerStartsWith(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "the check runs as other users")
	t.Parallel()
	const serverID, colleagueID = 64990, 64991
	dir, err := os.MkdirTemp("", "check")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	file, data := filepath.Join(dir, "bsmtpd.yaml"), filepath.Join(dir, "data")
	writeFile(t, file, "node: {user: '64990', data_dir: "+data+"}\n")
	check := func(uid uint32, ok bool, want string, args ...string) {
		t.Helper()
		cmd := exec.Command(harness.Program(t), append([]string{"check-config", "--config", file}, args...)...)
		cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		if out, err := cmd.CombinedOutput(); (err == nil) != ok || !strings.Contains(string(out), want) {
			t.Errorf("as user %d, expected success %v and %q; got %v:\n%s", uid, ok, want, err, out)
		}
	}
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chmod(file, 0o644)); err != nil {
		t.Fatal(err)
	}
	check(0, true, "is valid") // started as root, the server creates the directory
	check(serverID, false, "cannot create")
	if err := errors.Join(os.Mkdir(data, 0o700), os.Chown(data, serverID, serverID)); err != nil {
		t.Fatal(err)
	}
	check(colleagueID, true, "the data directory was not checked")
	if err := os.Chmod(file, 0o600); err != nil {
		t.Fatal(err)
	}
	check(0, true, "warning: user 64990 cannot read "+file)
	check(0, false, "permission denied", "--user", "64990")
}
