package scanner

import (
	"net/http"
	"strings"
	"testing"
)

// BenchmarkScan measures the overhead of a scan, using a 4 KiB message and an in-process scanner that responds
// immediately.
func BenchmarkScan(b *testing.B) {
	text := testMessage + strings.Repeat("a line of text\r\n", 250)
	for kind, c := range map[string]Config{
		"clamd":  clamdConfig(b, serve(b, fakeClamd(func(string) string { return "stream: OK" }))),
		"rspamd": rspamdConfig(b, serve(b, fakeRspamd(func(*http.Request, string) string { return cleanResponse }))),
		"milter": milterConfig(b, serve(b, (&fakeMilter{protocol: noReplies}).handle)),
	} {
		b.Run(kind, func(b *testing.B) {
			fx := newFixture(b, c)
			b.ReportAllocs()
			for b.Loop() {
				if r := fx.scan(text); r.Failure != "" {
					b.Fatal(r)
				}
			}
		})
	}
}
