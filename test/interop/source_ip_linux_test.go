package interop

import (
	"net"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestTheOperatorSeesWhatIsWrongWithSourceAddresses(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	z := &harness.DNSServer{}
	for _, r := range [][3]string{
		{"2.0.0.127.in-addr.arpa.", "PTR", "out2.provider.example."}, {"out2.provider.example.", "A", "127.0.0.2"},
		{"3.0.0.127.in-addr.arpa.", "PTR", "dsl-3.provider.example."}, {"out3.provider.example.", "A", "127.0.0.3"},
		{"4.0.0.127.in-addr.arpa.", "PTR", "out4.provider.example."}, {"out4.provider.example.", "A", "127.0.0.40"},
	} {
		if err := z.Add(r[0], r[1], r[2]); err != nil {
			t.Fatal(err)
		}
	}
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var pool []map[string]any
	for _, n := range []string{"2", "3", "4"} {
		pool = append(pool, map[string]any{"address": "127.0.0." + n, "name": "out" + n + ".provider.example"})
	}
	pool = append(pool, map[string]any{"address": "198.51.100.5", "name": "out5.provider.example"})
	s := newServer(t, harness.Settings{"relay.pool": pool, "filter.lookups.resolver": []string{serveDNS(t, z, c)}})
	s.Expected = []string{"relay.pool address is misconfigured"}
	s.Start()
	harness.Until(t, "all addresses are checked", func() bool { return strings.Count(s.CLI("relay", "pool"), "BAD") == 3 })
	table := s.CLI("relay", "pool")
	for _, want := range []string{
		"127.0.0.2     out2.provider.example  both     100%      100%  -      ok",
		"the PTR record points to dsl-3.provider.example instead of out3.provider.example",
		"out4.provider.example does not resolve to this address",
		"not configured on this host",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("the operator does not read %q in\n%s", want, table)
		}
	}
	if status := s.CLI("status"); !strings.Contains(status, "source IP 127.0.0.3: ") {
		t.Errorf("the status does not warn:\n%s", status)
	}
}
