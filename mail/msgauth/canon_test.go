package msgauth

import (
	"bytes"
	"crypto/sha256"
	"testing"
)

func TestBodyCanonicalization(t *testing.T) {
	for _, c := range []struct{ body, relaxed, simple string }{
		{"", "", "\r\n"},
		{"\r\n\r\n", "", "\r\n"},
		{" \r\n\t\r\n", "", " \r\n\t\r\n"},
		{"a", "a\r\n", "a\r\n"},
		{"a\r\n", "a\r\n", "a\r\n"},
		{" C \r\nD \t E\r\n\r\n\r\n", " C\r\nD E\r\n", " C \r\nD \t E\r\n"}, // RFC 6376 section 3.4.5
		{"a\r\n\r\n\r\nb\r\n \r\n", "a\r\n\r\n\r\nb\r\n", "a\r\n\r\n\r\nb\r\n \r\n"},
		{"a\nb\n", "a\r\nb\r\n", "a\r\nb\r\n"},
		{"a\rb \r c\r", "a\rb \r c\r\r\n", "a\rb \r c\r\r\n"},
		{"\r\r\n", "\r\r\n", "\r\r\n"},
	} {
		for i := range len(c.body) + 1 { // every split point
			for relaxed, want := range map[bool]string{true: c.relaxed, false: c.simple} {
				b := new(bodyBuffers).newHash(relaxed)
				b.write([]byte(c.body[:i]))
				b.write([]byte(c.body[i:]))
				if sum := sha256.Sum256([]byte(want)); !bytes.Equal(b.sum(), sum[:]) {
					t.Errorf("%q, relaxed %t, parted at %d, is not %q", c.body, relaxed, i, want)
				}
			}
		}
	}
}
