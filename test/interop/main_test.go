package interop

import (
	"os"
	"os/exec"
	"testing"

	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// publicTempDir returns a temporary directory that other users can access, because mail servers do not deliver as
// root.
func publicTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp(harness.Scratch(), "peer-")
	requireNoError(t, err, os.Chmod(dir, 0o755))
	return dir
}

func writeFile(t *testing.T, name, text string) string {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return name
}

// runAtExit runs a command when the test ends, even if the test process panics or is killed. It is for stopping
// daemons that have detached from their parent.
func runAtExit(t *testing.T, argv ...string) {
	t.Helper()
	cmd := exec.Command("/bin/sh", append([]string{"-c", `cat >/dev/null; exec "$@"`, "sh"}, argv...)...)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		cmd.Wait()
	})
}

// waitListening waits until addr accepts TCP connections.
func waitListening(t *testing.T, addr string) {
	t.Helper()
	harness.Retry(t, "a server listens on "+addr, func() error { return harness.CheckListening(addr) })
}

// waitGreeting waits until the SMTP server at addr sends its greeting. A server that listens may still be starting,
// and bsmtpd's timeouts are shorter than those of the tests.
func waitGreeting(t *testing.T, addr string) {
	t.Helper()
	waitListening(t, addr)
	c := connect(t, addr)
	defer c.conn.Close()
	c.send("QUIT\r\n")
	c.readReply()
}

func requireNoError(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}
