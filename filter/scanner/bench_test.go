package scanner

import (
	"net/http"
	"strings"
	"testing"
)

// BenchmarkAsk is what asking costs beside what the engine does: a message of 4 KiB, and an
// engine in the same process that answers at once.
func BenchmarkAsk(b *testing.B) {
	text := letter + strings.Repeat("a line of text\r\n", 250)
	for kind, c := range map[string]Config{
		"clamd":  clamdAt(b, serve(b, fakeClamd(func(string) string { return "stream: OK" }))),
		"rspamd": rspamdAt(b, serve(b, fakeRspamd(func(*http.Request, string) string { return clearly }))),
		"milter": milterAt(b, serve(b, (&fakeMilter{protocol: mute}).talk)),
	} {
		b.Run(kind, func(b *testing.B) {
			n := newNode(b, c)
			b.ReportAllocs()
			for b.Loop() {
				if r := n.asks(text); r.Missed != "" {
					b.Fatal(r)
				}
			}
		})
	}
}
