package session

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"bsmtpd/test/tier"
)

// stuff writes b through a dotStuffer, step bytes at a time, and returns the output.
func stuff(t *rapid.T, b string, step int) string {
	var out bytes.Buffer
	s := &dotStuffer{w: &out}
	for rest := b; rest != ""; {
		n := min(step, len(rest))
		if _, err := s.Write([]byte(rest[:n])); err != nil {
			t.Fatal(err)
		}
		rest = rest[n:]
	}
	if err := s.end(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func unstuff(s string) string {
	s, ok := strings.CutSuffix(s, "\r\n.\r\n")
	if !ok || strings.Contains("\r\n"+s, "\r\n.\r\n") {
		return "(ends early) " + s
	}
	return strings.TrimPrefix(strings.ReplaceAll("\r\n"+s+"\r\n", "\r\n.", "\r\n"), "\r\n")
}

func TestDotStuffingIsReversible(t *testing.T) {
	tier.LongUnderRace(t)
	piece := rapid.SampledFrom([]string{".", "..", ".\r\n", "\r\n.\r\n", "\r\n", "a", "text", "\r\n..", "BDAT 1 LAST\r\n", "QUIT\r\n", strings.Repeat(strings.Repeat("y", 68)+"\r\n", 1000)})
	rapid.Check(t, func(t *rapid.T) {
		b := strings.Join(rapid.SliceOfN(piece, 0, 12).Draw(t, "body"), "") + "\r\n"
		if s := stuff(t, b, rapid.IntRange(1, 9).Draw(t, "step")); unstuff(s) != b {
			t.Fatalf("%q became %q", b, s)
		}
	})
}
