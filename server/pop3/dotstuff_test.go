package pop3

import (
	"bufio"
	"bytes"
	"strings"
	"testing"
)

// For any message and buffer size, the output has no premature terminator and decodes to the requested lines.
func FuzzDotStuff(f *testing.F) {
	f.Add("A: b\r\n\r\n.\r\n..x\r\nlast", uint8(3), uint8(200))
	f.Add(".\r\n\r\n.\r\n", uint8(0), uint8(1))
	f.Fuzz(func(t *testing.T, msg string, bufSize, lines uint8) {
		var wire bytes.Buffer
		w := bufio.NewWriter(&wire)
		if err := dotStuff(w, strings.NewReader(msg), make([]byte, int(bufSize)+1), int64(lines)); err != nil || w.Flush() != nil {
			t.Fatal(err)
		}
		var want, got strings.Builder
		header, remaining := true, lines
		for line := range strings.Lines(msg) {
			if !header {
				if remaining == 0 {
					break
				}
				remaining--
			}
			if want.WriteString(line); !strings.HasSuffix(line, "\n") {
				want.WriteString("\r\n")
			}
			header = header && line != "\r\n" && line != "\n"
		}
		for line := range strings.Lines(wire.String()) {
			if strings.TrimRight(line, "\r\n") == "." {
				t.Fatalf("the answer ends early: %q", wire.String())
			}
			got.WriteString(strings.TrimPrefix(line, "."))
		}
		if got.String() != want.String() {
			t.Fatalf("got %q, want %q", got.String(), want.String())
		}
	})
}
