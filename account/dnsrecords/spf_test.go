package dnsrecords_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"blitiri.com.ar/go/spf"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// zone is a fake DNS that maps names to TXT records. An entry "!NAME" makes lookups of NAME fail. Every name with a
// TXT record also has an address and an MX record.
type zone map[string][]string

func (z zone) TXT(_ context.Context, name string) ([]string, error) {
	if z["!"+name] != nil {
		return nil, errors.New("server failure")
	}
	if z[name] == nil {
		return nil, host.NotFoundError(name, host.ErrNoName)
	}
	return z[name], nil
}

func (z zone) MX(ctx context.Context, name string) ([]*net.MX, bool, error) {
	_, err := z.TXT(ctx, name)
	return []*net.MX{{Host: name + "."}}, false, err
}

func (z zone) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	_, err := z.TXT(ctx, strings.TrimSuffix(name, "."))
	return []netip.Addr{netip.MustParseAddr("192.0.2.99")}, false, err
}

func (z zone) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, host.NotFoundError("", host.ErrNoName)
}

func newTestZone() zone {
	z := zone{
		"good.example":   {"other text", "v=spf1 mx include:big.example ip4:192.0.2.1 -all"},
		"big.example":    {"v=spf1 include:a.big.example a:b.big.example ~all"},
		"a.big.example":  {"v=spf1 ip4:198.51.100.0/24 redirect=b.big.example"},
		"b.big.example":  {"v=spf1 ip4:203.0.113.0/24 ?all"},
		"open.example":   {"v=spf1 +all"},
		"two.example":    {"v=spf1 a -all", "v=spf1 ip4:192.0.2.7 -all"},
		"loop.example":   {"v=spf1 include:round.example -all"},
		"round.example":  {"v=spf1 include:loop.example -all"},
		"typo.example":   {"v=spf1 ipv4:192.0.2.1 mx -all"},
		"lost.example":   {"v=spf1 include:gone.example -all"},
		"voids.example":  {"v=spf1 a:x1.example a:x2.example mx:x3.example -all"},
		"late.example":   {"v=spf1 include:late2.example -all"},
		"!late2.example": {"x"},
		"behind.example": {"v=spf1 a -all include:big.example"},

		"twice.example.twice.example": {"v=spf1 mx -all"},
		"heavy.example":               {"v=spf1 a mx include:h0.example include:big.example -all"},
	}
	for i := range 8 {
		z[fmt.Sprintf("h%d.example", i)] = []string{fmt.Sprintf("v=spf1 include:h%d.example -all", i+1)}
	}
	z["h8.example"] = []string{"v=spf1 ip4:192.0.2.8 -all"}
	return z
}

func TestSPFProblemsAreReported(t *testing.T) {
	for domain, want := range map[string]struct {
		lookups, voids int
		problems       []string
	}{
		"good.example":   {5, 0, nil}, // mx and include, plus a nested include, a and redirect
		"none.example":   {0, 0, []string{"none.example has no SPF record"}},
		"twice.example":  {0, 0, []string{"twice.example has no SPF record, but there is one at twice.example.twice.example; your DNS provider appends twice.example automatically, so enter @ (or nothing) as the name"}},
		"open.example":   {0, 0, []string{"allows anyone to send mail for the domain"}},
		"two.example":    {1, 0, []string{"has 2 SPF records"}},
		"loop.example":   {2, 0, []string{"includes itself"}},
		"typo.example":   {0, 0, []string{`"ipv4:192.0.2.1"`}},
		"lost.example":   {1, 0, []string{"gone.example has no SPF record"}},
		"voids.example":  {3, 3, []string{"causes 3 void lookups"}},
		"behind.example": {1, 0, nil},
		"heavy.example":  {15, 0, []string{"is invalid because it needs 15 DNS lookups and the limit is 10; include:h0.example alone needs 9"}},
	} {
		s := dnsrecords.ReadSPF(t.Context(), newTestZone(), domain)
		ok := s.LookupError == "" && len(s.Problems) == len(want.problems) && s.Lookups == want.lookups && s.VoidLookups == want.voids
		for i := range want.problems {
			ok = ok && strings.Contains(s.Problems[i], want.problems[i])
		}
		if !ok {
			t.Errorf("%s: %+v; wanted %+v", domain, s, want)
		}
	}
	if s := dnsrecords.ReadSPF(t.Context(), newTestZone(), "late.example"); s.LookupError == "" || len(s.Problems) > 0 {
		t.Errorf("without an answer: %+v", s)
	}
}

// The SPF library does not report its lookup count, so the test finds the lowest limit that it does not exceed.
func TestTheCountIsThatOfReceivers(t *testing.T) {
	z := newTestZone()
	for domain := range z {
		s := dnsrecords.ReadSPF(t.Context(), z, domain)
		if len(s.Problems) > 0 && s.Lookups <= 10 || s.LookupError != "" || strings.HasPrefix(domain, "!") {
			continue
		}
		limit := 0
		for ; limit < 50; limit++ {
			_, err := spf.CheckHostWithSender(net.ParseIP("2001:db8::1"), domain, "x@"+domain, spf.WithContext(t.Context()), spf.WithResolver(spfResolver{z}), spf.OverrideLookupLimit(uint(limit)))
			if !errors.Is(err, spf.ErrLookupLimitReached) {
				break
			}
		}
		if limit != s.Lookups {
			t.Errorf("%s counts as %d lookups, but the library needs %d", domain, s.Lookups, limit)
		}
	}
}

type spfResolver struct{ zone }

func (r spfResolver) LookupTXT(ctx context.Context, name string) ([]string, error) {
	return r.TXT(ctx, strings.TrimSuffix(name, "."))
}

func (r spfResolver) LookupMX(ctx context.Context, name string) ([]*net.MX, error) {
	list, _, err := r.MX(ctx, name)
	return list, err
}

func (r spfResolver) LookupIPAddr(ctx context.Context, name string) ([]net.IPAddr, error) {
	list, _, err := r.Addrs(ctx, name)
	return []net.IPAddr{{IP: list[0].AsSlice()}}, err
}

func (r spfResolver) LookupAddr(context.Context, string) ([]string, error) { return nil, nil }

func TestTheRecordToPublishKeepsWhatIsThere(t *testing.T) {
	sources := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::25")}
	for domain, want := range map[string]string{
		"none.example":   "v=spf1 ip4:192.0.2.1 ip6:2001:db8::25",
		"good.example":   "v=spf1 ip6:2001:db8::25 mx include:big.example ip4:192.0.2.1",
		"two.example":    "v=spf1 ip4:192.0.2.1 ip6:2001:db8::25 a ip4:192.0.2.7",
		"a.big.example":  "v=spf1 ip4:192.0.2.1 ip6:2001:db8::25 ip4:198.51.100.0/24 include:b.big.example",
		"behind.example": "v=spf1 ip4:192.0.2.1 ip6:2001:db8::25 a",
		"typo.example":   "v=spf1 ip4:192.0.2.1 ip6:2001:db8::25 mx",
	} {
		z := newTestZone()
		missing := sources
		if z[domain] != nil && domain != "two.example" && domain != "typo.example" {
			missing, _ = dnsrecords.Unauthorized(dnsrecords.EvaluateSPF(t.Context(), z, mail.Domain(domain), sources))
		}
		strict, loose := dnsrecords.ReadSPF(t.Context(), z, domain).Candidates(missing, "")
		if strict != want+" -all" || loose != want+" ~all" {
			t.Errorf("%s should have %q, not %q", domain, want, strict)
		}
		// The recommended record authorizes both addresses.
		z["new.example"] = []string{strict}
		if missing, _ = dnsrecords.Unauthorized(dnsrecords.EvaluateSPF(t.Context(), z, "new.example", sources)); len(missing) > 0 {
			t.Errorf("%s: %v may not send with %q", domain, missing, strict)
		}
	}
	if strict, _ := dnsrecords.ReadSPF(t.Context(), newTestZone(), "good.example").Candidates(sources, "_spf.provider.example"); strict != "v=spf1 include:_spf.provider.example mx include:big.example ip4:192.0.2.1 -all" {
		t.Errorf("with a record of the provider's: %q", strict)
	}
}

// The recommended record must not cause mail from the domain's other senders to be rejected.
func TestTheAdvisedRecordIsAsStrictAsTheLiveOne(t *testing.T) {
	z := newTestZone()
	z["soft.example"] = []string{"v=spf1 mx ~all"}
	for domain, want := range map[string]string{"none.example": " ~all", "soft.example": " mx ~all", "good.example": " -all", "two.example": " ~all"} {
		if got := dnsrecords.ReadSPF(t.Context(), z, domain).Recommended([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, ""); !strings.HasPrefix(got, "v=spf1 ip4:192.0.2.99 ") || !strings.HasSuffix(got, want) {
			t.Errorf("%s: %q", domain, got)
		}
	}
}

func FuzzSPF(f *testing.F) {
	for _, texts := range newTestZone() {
		f.Add(texts[0])
	}
	f.Fuzz(func(t *testing.T, record string) {
		z := newTestZone()
		z["it.example"] = []string{record}
		s := dnsrecords.ReadSPF(t.Context(), z, "it.example")
		strict, _ := s.Candidates(nil, "")
		z["new.example"] = []string{strict}
		if n := dnsrecords.ReadSPF(t.Context(), z, "new.example"); n.LookupError == "" && strings.Contains(strings.Join(n.Problems, " "), "syntax error") {
			t.Errorf("of %q was made %q: %v", record, strict, n.Problems)
		}
	})
}

func TestRecommendedRecordNeverIncludesItself(t *testing.T) {
	z := newTestZone()
	z["self.example"] = []string{"v=spf1 mx +include:SELF.example. include:%{d} include:b.big.example redirect=self.example"}
	z["broken.example"] = []string{"v=spf1 ipv4:192.0.2.1 include:back.example mx -all"}
	z["back.example"] = []string{"v=spf1 redirect=broken.example"}
	z["_spf.isp.example"] = []string{"v=spf1 include:isp.example -all"}
	for _, tt := range []struct{ domain, include, want string }{
		{"self.example", "", "ip4:192.0.2.5 mx include:b.big.example"},
		{"loop.example", "", "ip4:192.0.2.5"},
		{"broken.example", "", "ip4:192.0.2.5 mx"},
		{"_spf.new.example", "_SPF.new.example", "ip4:192.0.2.5"},
		{"isp.example", "_spf.isp.example", "ip4:192.0.2.5"},
		{"none.example", "late.example", "ip4:192.0.2.5"},
		{"none.example", "_spf.isp.example", "include:_spf.isp.example"},
	} {
		s := dnsrecords.ReadSPF(t.Context(), z, tt.domain)
		got, _ := s.Candidates([]netip.Addr{netip.MustParseAddr("192.0.2.5")}, s.UsableInclude(t.Context(), z, tt.include))
		if want := "v=spf1 " + tt.want + " -all"; got != want {
			t.Errorf("%s with %q: got %q, want %q", tt.domain, tt.include, got, want)
		}
	}
}

func TestNoRecordIsRecommendedWithoutDNS(t *testing.T) {
	for _, domain := range []string{"late.example", "late2.example"} {
		if got := dnsrecords.ReadSPF(t.Context(), newTestZone(), domain).Recommended([]netip.Addr{netip.MustParseAddr("192.0.2.5")}, ""); got != "" {
			t.Errorf("%s: %q", domain, got)
		}
	}
}
