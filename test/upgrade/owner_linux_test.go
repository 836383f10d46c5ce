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

// nobodyUID is an unprivileged user ID, which need not have a name on this system.
const nobodyUID = 65534

// The service user can start from a directory that root has restored. If a file is nevertheless owned by root, the
// error names the owner and the command that fixes it.
func TestWhatRootRestoresAnotherUserServes(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "it runs the server as another user")
	t.Parallel()
	tc := newTestCluster(t, 1, buildCurrent)
	tc.addCustomer(t, "127.0.0.1:1")
	dir := publicTempDir(t)
	backup, data, bin := filepath.Join(dir, "backup"), filepath.Join(dir, "data"), filepath.Join(dir, "bsmtpd")
	tc[0].CLI("cluster", "backup", backup)
	harness.MustRun(t, "cp", buildCurrent.binary(t), bin)
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(data, nobodyUID, nobodyUID); err != nil {
		t.Fatal(err)
	}
	settings := []string{"--set", "node.name=" + tc[0].Name(), "--set", "node.data_dir=" + data, "--set", "smtpd.listen=127.0.0.1:0", "--set", "api.address=", "--set", "login.radius.listen="}
	harness.MustRun(t, append([]string{bin, "cluster", "restore", backup}, settings...)...)
	serve := append([]string{bin, "serve"}, settings...)
	if output := runAsNobody(t, serve); !strings.Contains(output, harness.ReadyLine) {
		t.Fatalf("it does not start on what root restored:\n%s", output)
	}

	rootOwned := filepath.Join(data, "state")
	if err := os.Chown(rootOwned, 0, 0); err != nil {
		t.Fatal(err)
	}
	output := runAsNobody(t, serve)
	_, advice, found := strings.Cut(output, "Run as root: ")
	if !found || !strings.Contains(output, rootOwned+" is owned by root, but this program runs as ") || strings.Contains(output, "restore") {
		t.Fatalf("it says:\n%s", output)
	}
	harness.MustRun(t, "sh", "-c", advice)
	if output := runAsNobody(t, serve); !strings.Contains(output, harness.ReadyLine) {
		t.Errorf("it does not start after %q:\n%s", advice, output)
	}
}

// publicTempDir returns a temporary directory that all users can access.
func publicTempDir(t *testing.T) string {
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

// runAsNobody runs a server as nobodyUID until it is ready or exits, and returns its output.
func runAsNobody(t *testing.T, args []string) string {
	t.Helper()
	p, err := harness.StartWith(func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.SysProcAttr.Credential = "/", &syscall.Credential{Uid: nobodyUID, Gid: nobodyUID}
		return cmd.Start()
	}, args)
	if err != nil {
		t.Fatal(err)
	}
	p.WaitForLog(harness.ReadyLine) // the caller checks the log
	p.Stop(harness.Timeout)
	return p.Log.String()
}
