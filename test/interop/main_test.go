package interop

import (
	"os"
	"os/exec"
	"testing"

	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// openDir is a directory that other users may enter: mail servers do not deliver
// as root.
func openDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp(harness.Scratch(), "peer-")
	surely(t, err, os.Chmod(dir, 0o755))
	return dir
}

func write(t *testing.T, name, text string) string {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return name
}

// atEnd runs a program when the test ends, even if it ends by a panic or a kill:
// daemons that have left their parent must not stay behind.
func atEnd(t *testing.T, argv ...string) {
	t.Helper()
	cmd := exec.Command("/bin/sh", append([]string{"-c", `cat >/dev/null; exec "$@"`, "sh"}, argv...)...)
	line, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		line.Close()
		cmd.Wait()
	})
}

// reachable waits until something listens.
func reachable(t *testing.T, addr string) {
	t.Helper()
	harness.Retry(t, "a server listens on "+addr, func() error { return harness.CheckListening(addr) })
}

func surely(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}
