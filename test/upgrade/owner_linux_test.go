package upgrade

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// nobody is a user without a name here, perhaps, and without rights.
const nobody = 65534

// What root restores is served by the service's user, and where a file is root's all the
// same, the refusal says whose it is and what to type.
func TestWhatRootRestoresAnotherUserServes(t *testing.T) {
	tier.Integration(t)
	if os.Geteuid() != 0 {
		t.Skip("root alone can be two users")
	}
	t.Parallel()
	f := newFleet(t, 1, this)
	f.jansen(t, "127.0.0.1:1")
	open := mustDir(t)
	backup, data, bin := filepath.Join(open, "backup"), filepath.Join(open, "data"), filepath.Join(open, "bsmtpd")
	if out, err := f[0].tool("", "cluster", "backup", backup, "--data", f[0].data); err != nil {
		t.Fatal(err, out)
	}
	if out, err := exec.Command("cp", program(t, this), bin).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(data, nobody, nobody); err != nil {
		t.Fatal(err)
	}
	settings := []string{"--set", "node.data_dir=" + data, "--set", "smtpd.listen=127.0.0.1:0", "--set", "api.address=", "--set", "login.radius.listen="}
	if out, err := f[0].tool("", append([]string{"cluster", "restore", backup}, settings...)...); err != nil {
		t.Fatal(err, out)
	}
	serve := append([]string{bin, "serve", "--set", "node.name=" + f[0].name}, settings...)
	if said := asNobody(t, serve); !strings.Contains(said, "msg=ready") {
		t.Fatalf("it does not start on what root restored:\n%s", said)
	}

	theirs := filepath.Join(data, "state")
	if err := os.Chown(theirs, 0, 0); err != nil {
		t.Fatal(err)
	}
	said := asNobody(t, serve)
	_, advice, found := strings.Cut(said, "Type as root: ")
	if !found || !strings.Contains(said, theirs+" belongs to root, and this program runs as ") || strings.Contains(said, "restore") {
		t.Fatalf("it says:\n%s", said)
	}
	if out, err := exec.Command("sh", "-c", advice).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	if said := asNobody(t, serve); !strings.Contains(said, "msg=ready") {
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
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	r, w := io.Pipe()
	cmd.Stdout, cmd.Stderr = w, w
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	late := time.AfterFunc(patience, func() { cmd.Process.Kill() })
	defer late.Stop()
	go func() {
		cmd.Wait()
		w.Close()
	}()
	var said strings.Builder
	buf := make([]byte, 4096)
	for {
		n, err := r.Read(buf)
		said.Write(buf[:n])
		if err != nil {
			return said.String()
		}
		if strings.Contains(said.String(), "msg=ready") {
			cmd.Process.Signal(syscall.SIGTERM)
		}
	}
}
