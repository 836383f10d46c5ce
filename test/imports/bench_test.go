package imports

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/test/harness"
)

// BenchmarkSync times "bsmtpd account import --sync" for 100,000 accounts with a domain and a sending server each. Run
// it with -benchtime 1x.
func BenchmarkSync(b *testing.B) {
	const accounts = 100_000
	// The first accounts of the file exchange their addresses in pairs.
	file := func(exchanged int) string {
		var text strings.Builder
		text.WriteString("login,name,reference,plan,addresses,radius_names,domains,relay,suspended\n")
		for i := range accounts {
			n := i
			if i < exchanged {
				n ^= 1
			}
			fmt.Fprintf(&text, "k%d,Café %[1]d,%[1]d,paid,10.%d.%d.%d,line%[1]d@dsl.example,k%[1]d.example,yes,%[5]t\n", i, n>>16, n>>8&255, n&255, i%50 == 0)
		}
		return text.String()
	}
	s := harness.NewServer(b, harness.Isolated().With(harness.Settings{"dnswatch.enabled": false}))
	s.Start()
	for _, night := range []struct{ name, file, want string }{
		{"first", file(0), "100000 added"},
		{"unchanged", file(0), "100000 unchanged"},
		{"exchanges", file(1000), "1000 changed"},
	} {
		b.Run(night.name, func(b *testing.B) {
			for b.Loop() {
				r := s.TryInput(night.file, "account", "import", "-", "--format", "csv", "--sync")
				if r.Code != 0 || !strings.Contains(strings.ReplaceAll(r.Stdout, ",", ""), night.want) {
					b.Fatalf("%.1000s", r.Output())
				}
			}
		})
	}
}
