package mbox

import (
	"bytes"
	"crypto/sha256"
	"io"
	"strings"
	"testing"
)

const (
	from  = "From anna@example.net Mon Jan  5 08:00:00 2026\n"
	limit = 1 << 30
)

const sampleMbox = from + "X-IMAPbase: 255 0000000009 work\nX-UID: 4   \nStatus: RO\nX-Status: AF\nX-Keywords: work\n  more\nA: 1\n\n>From quoted\n\nFrom here on, no date\n\n" +
	from + "X-UID: 6\nX-UIDL: kept\nContent-Length: 56\n\n\n" + from + "\n" +
	from + "X-UID: 5\nContent-Length: 2\n\nwrong length\n" +
	"From - \n"

// decodeInMemory defines the content of a message, on which the digests of earlier imports depend.
func decodeInMemory(raw []byte, mbox bool) (out []byte) {
	if mbox {
		raw = withoutState(raw)
	}
	for line := range bytes.Lines(raw) {
		if mbox && line[0] == '>' && isQuotedFrom(line) {
			line = line[1:]
		}
		if out = append(out, line...); bytes.HasSuffix(line, []byte("\n")) && !bytes.HasSuffix(line, []byte("\r\n")) {
			out = append(out[:len(out)-1], "\r\n"...)
		}
	}
	return bytes.ReplaceAll(out, []byte{0}, []byte{0x80})
}

// Any file splits into ordered messages, streaming does not change a message, and any message survives being written
// to an mbox file.
func FuzzMbox(f *testing.F) {
	long := strings.Repeat(">", MaxLineBytes-1)
	for _, seed := range []string{sampleMbox, " a\nStatus: R\n b\n>From c\n\nStatus: d\r", ">", long + "\r\n" + long + ">>From a\n" + long + "From", "X-UID: " + long + "\nA: \x00",
		"From a\nTo: b\n\nFrom c 1.2.3\nTo: d\n"} {
		f.Add([]byte(seed))
	}
	split := func(data []byte) (spans []Span, err error) {
		for span, err := range Split(bytes.NewReader(data), func(int, []byte, bool) {}) {
			if err != nil {
				return nil, err
			}
			spans = append(spans, span)
		}
		return spans, nil
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		spans, _ := split(data)
		end := int64(0)
		for _, s := range spans {
			if s.From < end || s.Start < s.From || s.End < s.Start || s.End > int64(len(data)) {
				t.Fatalf("spans %+v of %d bytes", spans, len(data))
			}
			FromLineDate(s.FromLine(bytes.NewReader(data)))
			end = s.End
		}
		for _, mbox := range []bool{false, true} {
			r := NewReader(bytes.NewReader(data), limit)
			r.dropState, r.unquote = mbox, mbox
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, decodeInMemory(data, mbox)) {
				t.Fatalf("mbox %t: %q is read as %q, %v", mbox, data, got, err)
			}
		}
		message := decodeInMemory(data, false)
		out := bytes.NewBufferString(from + "Status: O\n")
		Write(out, message)
		file := out.Bytes()
		spans, err := split(append(file, file...))
		if len(spans) != 2 || err != nil {
			t.Fatalf("two copies of %q split into %+v, %v", file, spans, err)
		}
		got := decodeInMemory(file[spans[0].Start:spans[0].End], true)
		if digest, err := Digest(bytes.NewReader(message), limit); digest != sha256.Sum256(got) || err != nil {
			t.Fatalf("%q is read back as %q, which has another digest; %v", file, got, err)
		}
	})
}
