package filter

import (
	"strings"
	"testing"
)

// Apart from the tag, the rewritten header must equal the original, or part of the message would be lost.
func FuzzTagSubject(f *testing.F) {
	for _, s := range []string{"Subject: x\r\n\r\n", "A: b\r\n Subject: c\r\nsubject:x\r\n\r\ny", "\r\nSubject: x\r\n", "Subject", "Subject:\r\n\tx\r\n", "Subject     :\n", "A: b\r\n"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		const tag = "[spam]"
		head, skip, ok := tagSubject(strings.NewReader(text), tag, 32<<10)
		if !ok {
			return
		}
		if skip == 0 {
			if head != "Subject: "+tag+"\r\n" {
				t.Fatalf("%q begins with %q", text, head)
			}
			return
		}
		original := text[:skip]
		begin := strings.LastIndexByte(original[:len(original)-1], '\n') + 1 // start of the Subject line
		_, value, _ := strings.Cut(original[begin:], ":")
		marked := original[:begin] + "Subject: " + tag
		if !strings.HasPrefix(head, marked) || !strings.HasSuffix(head[len(marked):], value) {
			t.Fatalf("%q became %q", original, head)
		}
	})
}

// For any number of fields, the prefix must end at a line boundary within the input.
func FuzzHeaderPrefixLen(f *testing.F) {
	f.Add("Received: x\r\n\ty\r\nA: b\r\n\r\n", 1)
	f.Add("", 1)
	f.Fuzz(func(t *testing.T, text string, n int) {
		got, err := headerPrefixLen(strings.NewReader(text), n&3)
		if err == nil && (got > int64(len(text)) || got > 0 && text[got-1] != '\n') {
			t.Fatalf("%d fields of %q have %d bytes", n&3, text, got)
		}
	})
}
