package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Result is the output and the exit code of a command.
type Result struct {
	Stdout, Stderr string
	Code           int
}

// Output returns standard output followed by standard error.
func (r Result) Output() string { return r.Stdout + r.Stderr }

// Err returns nil if the exit code is 0, and otherwise an error with the output.
func (r Result) Err() error {
	if r.Code == 0 {
		return nil
	}
	return fmt.Errorf("exit code %d\n%s", r.Code, r.Output())
}

// Run runs a command to its end. It fails the test if the command cannot start or takes longer than Timeout.
func Run(t testing.TB, stdin string, argv ...string) Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var stdout, stderr strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	err := cmd.Run()
	if exit := (*exec.ExitError)(nil); err != nil && (ctx.Err() != nil || !errors.As(err, &exit)) {
		t.Fatalf("%s: %v\n%s%s", strings.Join(argv, " "), errors.Join(err, ctx.Err()), &stdout, &stderr)
	}
	return Result{stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()}
}

// MustRun runs a command that must succeed and returns its standard output.
func MustRun(t testing.TB, argv ...string) string {
	t.Helper()
	r := Run(t, "", argv...)
	if err := r.Err(); err != nil {
		t.Fatalf("%s: %v", strings.Join(argv, " "), err)
	}
	return r.Stdout
}

// Need returns the path of an installed program. If there is none, it skips the test and names the Debian package.
func Need(t testing.TB, program, pkg string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		if path, err = exec.LookPath(filepath.Join("/usr/sbin", program)); err != nil {
			t.Skipf("%s is not installed: apt-get install %s", program, pkg)
		}
	}
	return path
}

// NeedRoot skips the test unless it runs as root. what names the thing that needs root.
func NeedRoot(t testing.TB, what string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skipf("this test needs root: %s", what)
	}
}
