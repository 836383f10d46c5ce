package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// nobody is a user without a name here, perhaps, and without rights.
const nobody = 65534

// What root restores is served by the service's user, and where a file is root's all the
// same, the refusal says whose it is and what to type.
func TestWhatRootRestoresAnotherUserServes(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "it runs the server as another user")
	t.Parallel()
	f := newFleet(t, 1, this)
	f.jansen(t, "127.0.0.1:1")
	open := mustDir(t)
	backup, data, bin := filepath.Join(open, "backup"), filepath.Join(open, "data"), filepath.Join(open, "bsmtpd")
	f[0].CLI("cluster", "backup", backup)
	harness.MustRun(t, "cp", program(t, this), bin)
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(data, nobody, nobody); err != nil {
		t.Fatal(err)
	}
	settings := []string{"--set", "node.name=" + f[0].Name(), "--set", "node.data_dir=" + data, "--set", "smtpd.listen=127.0.0.1:0", "--set", "api.address=", "--set", "login.radius.listen="}
	harness.MustRun(t, append([]string{bin, "cluster", "restore", backup}, settings...)...)
	serve := append([]string{bin, "serve"}, settings...)
	if said := asNobody(t, serve); !strings.Contains(said, harness.ReadyLine) {
		t.Fatalf("it does not start on what root restored:\n%s", said)
	}

	theirs := filepath.Join(data, "state")
	if err := os.Chown(theirs, 0, 0); err != nil {
		t.Fatal(err)
	}
	said := asNobody(t, serve)
	_, advice, found := strings.Cut(said, "Run as root: ")
	if !found || !strings.Contains(said, theirs+" is owned by root, but this program runs as ") || strings.Contains(said, "restore") {
		t.Fatalf("it says:\n%s", said)
	}
	harness.MustRun(t, "sh", "-c", advice)
	if said := asNobody(t, serve); !strings.Contains(said, harness.ReadyLine) {
		t.Errorf("it does not start after %q:\n%s", advice, said)
	}
}

// mustDir is a folder that all users reach.
func mustDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "bsmtpd-owner")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// asNobody runs a server until it is ready, or ends, and gives what it said.
func asNobody(t *testing.T, args []string) string {
	t.Helper()
	p, err := harness.StartWith(func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.SysProcAttr.Credential = "/", &syscall.Credential{Uid: nobody, Gid: nobody}
		return cmd.Start()
	}, args)
	if err != nil {
		t.Fatal(err)
	}
	p.WaitForLog(harness.ReadyLine) // the caller checks the log
	p.Stop(harness.Timeout)
	return p.Log.String()
}
