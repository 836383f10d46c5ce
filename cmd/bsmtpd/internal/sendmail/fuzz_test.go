package sendmail

import (
	"bytes"
	"strings"
	"testing"
)

func FuzzPathOfACommand(f *testing.F) {
	f.Add("FROM:<@a,@b:x@y> SIZE=1")
	f.Add("from: root")
	f.Fuzz(func(t *testing.T, arg string) {
		if address, ok := pathOf(arg, "FROM:"); ok && (!strings.Contains(arg, address) || strings.ContainsAny(address, "<>,")) {
			t.Fatalf("%q has the address %q", arg, address)
		}
	})
}

func FuzzRecipientsOfAHeader(f *testing.F) {
	f.Add([]byte("To: \"a\\\"b\" <x@y>, (c(d)) z\nBcc: q\n\nbody"))
	f.Fuzz(func(t *testing.T, text []byte) {
		text = asMessage(text)
		rest, _ := withoutBcc(text)
		if len(rest) > len(text) {
			t.Fatalf("%q has grown to %q", text, rest)
		}
		if again, _ := withoutBcc(rest); !bytes.Equal(again, rest) {
			t.Fatalf("%q still has something to remove: %q", rest, again)
		}
	})
}
