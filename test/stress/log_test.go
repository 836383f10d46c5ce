package stress

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/tier"
)

// TestAServerOutlivesWhoeverReadsItsLog closes the other end of the pipe that a server writes its log to, as a journal
// does that is restarted.
func TestAServerOutlivesWhoeverReadsItsLog(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, filepath.Join(t.TempDir(), "data"), nil)
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	run := exec.Command(program(t), "serve", "--config", s.config)
	run.Stdout, run.Stderr = write, write
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	write.Close()
	ended := make(chan error, 1)
	go func() { ended <- run.Wait() }()
	t.Cleanup(func() { run.Process.Kill() })
	for lines := bufio.NewScanner(read); lines.Scan() && !strings.Contains(lines.Text(), "msg=ready"); {
	}
	read.Close()

	told := func() bool {
		select {
		case err := <-ended:
			t.Fatalf("it went with its log: %v", err)
		default:
		}
		run.Process.Signal(syscall.SIGHUP) // it writes that there was nothing new
		status, err := s.api.Status(context.Background())
		return err == nil && slices.ContainsFunc(status.Warnings, func(w string) bool { return strings.Contains(w, "the log of this node is lost") })
	}
	until(t, "the status tells that the log is lost", told)
	run.Process.Signal(os.Interrupt)
	if err := <-ended; err != nil {
		t.Errorf("it does not end well: %v", err)
	}
}
