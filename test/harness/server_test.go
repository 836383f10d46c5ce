package harness

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// errorCounter counts the errors of a test instead of failing it.
type errorCounter struct {
	testing.TB
	errors int
}

func (c *errorCounter) Errorf(string, ...any) { c.errors++ }

// fakeServer returns a server whose processes write the given logs, one for each start, and exit.
func fakeServer(t testing.TB, logs ...string) *Server {
	s := NewServer(t, nil)
	s.Program = os.Args[0]
	s.Spawn = func(cmd *exec.Cmd) error {
		fmt.Fprintln(cmd.Stdout, logs[0])
		logs = logs[1:]
		cmd.Args = []string{os.Args[0], "-test.run=^$"}
		return cmd.Start()
	}
	return s
}

func TestCheckLogReportsErrorsOfEarlierProcesses(t *testing.T) {
	for _, c := range []struct {
		line     string
		expected []string
		faults   bool
		want     int
	}{
		{line: "level=WARN msg=slow"},
		{line: "level=ERROR msg=full", want: 1},
		{line: "level=ERROR msg=full", expected: []string{"full"}},
		{line: "level=ERROR msg=full", expected: []string{"other"}, want: 1},
		{line: "level=ERROR msg=full", faults: true},
		{line: `level=ERROR msg="a bug ended a session"`, faults: true, want: 1},
		{line: "panic: nil map", faults: true, want: 1},
	} {
		counter := &errorCounter{TB: t}
		s := fakeServer(counter, c.line, ReadyLine)
		s.Expected, s.ExpectFaults = c.expected, c.faults
		for range 2 {
			s.Launch()
			s.Wait()
		}
		if s.CheckLog(); counter.errors != c.want {
			t.Errorf("%+v: %d errors", c, counter.errors)
		}
	}
}

func TestTryStartReportsAnEarlyExit(t *testing.T) {
	s := fakeServer(t, "bsmtpd: unknown key")
	if s.TryStart() {
		t.Error("a server that exited without the ready line is reported as ready")
	}
	if s.Process().UnexpectedExit() == nil {
		t.Error("the exit is not reported as unexpected")
	}
}
