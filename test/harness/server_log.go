package harness

import (
	"fmt"
	"slices"
	"strings"
)

// bugMarkers are parts of log lines that report a bug in the server.
var bugMarkers = []string{"goroutine ", "a bug ended", "closed after an internal error", "please report", "panic", "DATA RACE"}

// maxReported limits the log lines that CheckLog reports.
const maxReported = 20

// Log returns the output of the latest process.
func (s *Server) Log() *Log { return &s.Process().Log }

// FullLog returns the output of all processes, with a line that marks each start.
func (s *Server) FullLog() string {
	var b strings.Builder
	for i, p := range s.Processes() {
		fmt.Fprintf(&b, "--- start %d\n%s", i+1, &p.Log)
	}
	return b.String()
}

// CheckLog fails the test if any process has logged a bug or an error; see Expected and ExpectFaults. It is called
// when the test ends.
func (s *Server) CheckLog() {
	s.T.Helper()
	reported := 0
	for line := range strings.Lines(s.FullLog()) {
		has := func(part string) bool { return strings.Contains(line, part) }
		bad := slices.ContainsFunc(bugMarkers, has) || !s.ExpectFaults && has("level=ERROR")
		if bad && !slices.ContainsFunc(s.Expected, has) {
			s.T.Errorf("%s logged: %.600s", s.Name(), line)
			if reported++; reported == maxReported {
				return
			}
		}
	}
}
