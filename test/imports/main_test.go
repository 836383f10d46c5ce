package imports

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// startServer starts a server under the memory cap, with the account jansen and its domain jansen.example.
func startServer(t *testing.T, settings harness.Settings) *harness.Server {
	tier.Integration(t)
	t.Parallel()
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"dnswatch.enabled": false}).With(settings))
	s.StartCapped()
	s.AddAccount(wire.Account{Login: "jansen"})
	return s
}

// run runs a command line under the memory cap. file replaces the word FILE.
func run(t *testing.T, s *harness.Server, commandLine, file string, stdin io.Reader) harness.Result {
	t.Helper()
	argv := []string{harness.Program(t), "--data", s.Data}
	for word := range strings.FieldsSeq(commandLine) {
		argv = append(argv, strings.Replace(word, "FILE", file, 1))
	}
	return harness.RunCapped(t, stdin, argv...)
}

// numbered returns n lines, made by formatting their numbers. They are generated as they are read.
func numbered(format string, n int) io.Reader { return &numberedLines{format: format, end: n} }

type numberedLines struct {
	format    string
	next, end int
	pending   []byte
}

func (l *numberedLines) Read(b []byte) (int, error) {
	for ; len(l.pending) < len(b) && l.next < l.end; l.next++ {
		l.pending = fmt.Appendf(l.pending, l.format, l.next)
	}
	if len(l.pending) == 0 {
		return 0, io.EOF
	}
	n := copy(b, l.pending)
	l.pending = append(l.pending[:0], l.pending[n:]...)
	return n, nil
}

// input concatenates strings and readers.
func input(parts ...any) io.Reader {
	var readers []io.Reader
	for _, part := range parts {
		if text, ok := part.(string); ok {
			part = strings.NewReader(text)
		}
		readers = append(readers, part.(io.Reader))
	}
	return io.MultiReader(readers...)
}

// checkUnchanged returns a function that fails the test if the audit log has grown in the meantime.
func checkUnchanged(t *testing.T, s *harness.Server) func() {
	audit := func() string { return s.CLI("audit", "list", "--limit", "3", "-o", "json") }
	before := audit()
	return func() {
		t.Helper()
		if after := audit(); after != before {
			t.Errorf("the audit log has changed:\n%s", after)
		}
	}
}
