package stress

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The test closes the reading end of the server's log pipe, as a restart of journald does.
func TestServerSurvivesClosedLogPipe(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, nil)
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	s.Spawn = func(cmd *exec.Cmd) error {
		cmd.Stdout, cmd.Stderr = write, write
		return cmd.Start()
	}
	s.Launch()
	write.Close()
	for lines := bufio.NewScanner(read); lines.Scan() && !strings.Contains(lines.Text(), harness.ReadyLine); {
	}
	read.Close()

	hasWarning := func() bool {
		if err := s.Process().UnexpectedExit(); err != nil {
			t.Fatalf("it went with its log: %v", err)
		}
		s.Process().Signal(syscall.SIGHUP) // makes it log that the configuration is unchanged
		status, err := s.API.Status(context.Background())
		return err == nil && slices.ContainsFunc(status.Warnings, func(w string) bool { return strings.Contains(w, "this node is dropping log messages") })
	}
	harness.Until(t, "the status reports that log output is lost", hasWarning)
	s.Process().Signal(syscall.SIGINT)
	if code := s.Wait(); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}
