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
		if address, ok := parsePath(arg, "FROM:"); ok && (!strings.Contains(arg, address) || strings.ContainsAny(address, "<>,")) {
			t.Fatalf("%q has the address %q", arg, address)
		}
	})
}

func FuzzRecipientsOfAHeader(f *testing.F) {
	f.Add([]byte("To: \"a\\\"b\" <x@y>, (c(d)) z\nBcc: q\n\nbody"))
	f.Fuzz(func(t *testing.T, data []byte) {
		data = normalizeMessage(data)
		rest, _ := extractRecipients(data)
		if len(rest) > len(data) {
			t.Fatalf("%q has grown to %q", data, rest)
		}
		if again, _ := extractRecipients(rest); !bytes.Equal(again, rest) {
			t.Fatalf("%q still has something to remove: %q", rest, again)
		}
	})
}
