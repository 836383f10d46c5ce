package msgauth

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/mail"
)

// messageFrom returns a message with one From header per argument.
func messageFrom(fields ...string) string {
	m := ""
	for _, f := range fields {
		m += "From: " + f + "\r\n"
	}
	return m + "Subject: x\r\n\r\ntext\r\n"
}

// spfPass returns a passing SPF result for a domain.
func spfPass(d string) SPF { return SPF{Result: Pass, Domain: mail.Domain(d)} }

func TestDMARCPolicyDiscoveryAndAlignment(t *testing.T) {
	for _, c := range []struct {
		name   string
		zone   []string // records published under _dmarc
		from   string
		spf    string // the domain for which SPF passes
		want   Result
		policy DMARCPolicy
		exist  string // an additional name that exists in DNS
	}{
		{name: "no published record", from: "a.example", spf: "a.example", want: None},
		{name: "the author's own domain", zone: []string{"a.example p=reject"}, from: "a.example", spf: "a.example", want: Pass, policy: PolicyReject},
		{name: "another domain", zone: []string{"a.example p=reject"}, from: "a.example", spf: "b.example", want: Fail, policy: PolicyReject},
		{name: "nothing authenticated", zone: []string{"a.example p=quarantine"}, from: "a.example", want: Fail, policy: PolicyQuarantine},
		{name: "a domain below", zone: []string{"a.example p=reject"}, from: "a.example", spf: "bounce.a.example", want: Pass, policy: PolicyReject},
		{name: "a domain above", zone: []string{"a.example p=reject; sp=none"}, from: "news.a.example", spf: "a.example", want: Pass, exist: "news.a.example"},
		{name: "a domain beside", zone: []string{"a.example p=reject"}, from: "news.a.example", spf: "bounce.a.example", want: Pass, policy: PolicyReject},
		{name: "strict: a domain below does not do", zone: []string{"a.example p=reject; aspf=s"}, from: "a.example", spf: "bounce.a.example", want: Fail, policy: PolicyReject},
		{name: "strict: the same does", zone: []string{"a.example p=reject; aspf=S"}, from: "a.example", spf: "a.example", want: Pass, policy: PolicyReject},
		{name: "strict for DKIM says nothing of SPF", zone: []string{"a.example p=reject; adkim=s"}, from: "a.example", spf: "b.a.example", want: Pass, policy: PolicyReject},

		{name: "sp is for domains below that exist", zone: []string{"a.example p=reject; sp=quarantine; np=none"}, from: "x.a.example", want: Fail, policy: PolicyQuarantine, exist: "x.a.example"},
		{name: "np for nonexistent subdomains", zone: []string{"a.example p=none; sp=quarantine; np=reject"}, from: "x.a.example", want: Fail, policy: PolicyReject},
		{name: "no np: sp", zone: []string{"a.example p=none; sp=quarantine"}, from: "x.a.example", want: Fail, policy: PolicyQuarantine},
		{name: "neither: p", zone: []string{"a.example p=reject"}, from: "x.a.example", want: Fail, policy: PolicyReject},
		{name: "sp is not for the domain itself", zone: []string{"a.example p=none; sp=reject"}, from: "a.example", want: Fail},
		{name: "its own record goes before its organisation's", zone: []string{"a.example p=reject", "x.a.example p=none"}, from: "x.a.example", want: Fail},
		{name: "a record between is not asked", zone: []string{"a.example p=reject", "x.a.example p=none"}, from: "y.x.a.example", want: Fail, policy: PolicyReject},

		{name: "t=y: one step less", zone: []string{"a.example p=reject; t=y"}, from: "a.example", want: Fail, policy: PolicyQuarantine},
		{name: "t=y: quarantine", zone: []string{"a.example p=quarantine; t=y"}, from: "a.example", want: Fail},
		{name: "t=y: none", zone: []string{"a.example p=none; t=y"}, from: "a.example", want: Fail},
		{name: "pct=0: one step less", zone: []string{"a.example p=reject; pct=0"}, from: "a.example", want: Fail, policy: PolicyQuarantine},
		{name: "pct=0: quarantine", zone: []string{"a.example p=quarantine; pct=0"}, from: "a.example", want: Fail},
		{name: "pct=0: subdomains", zone: []string{"a.example p=reject; sp=quarantine; pct=00"}, from: "x.a.example", want: Fail},
		{name: "pct=0 and t=y: one step together", zone: []string{"a.example p=reject; pct=0; t=y"}, from: "a.example", want: Fail, policy: PolicyQuarantine},
		{name: "pct=50 counts as 100", zone: []string{"a.example p=quarantine; pct=50"}, from: "a.example", want: Fail, policy: PolicyQuarantine},
		{name: "a malformed pct is ignored", zone: []string{"a.example p=quarantine; pct="}, from: "a.example", want: Fail, policy: PolicyQuarantine},

		{name: "psd=n: a department on its own", zone: []string{"a.example p=reject", "x.a.example p=none; psd=n"}, from: "x.a.example", spf: "a.example", want: Fail},
		{name: "psd=n: and those below it", zone: []string{"a.example p=reject", "x.a.example p=none; sp=quarantine; psd=n"}, from: "y.x.a.example", spf: "z.x.a.example", want: Pass, policy: PolicyQuarantine},
		{name: "psd=y: customers of a registry are not aligned", zone: []string{"co.example p=reject; psd=y"}, from: "a.co.example", spf: "b.co.example", want: Fail, policy: PolicyReject},
		{name: "psd=y: a customer aligns with itself", zone: []string{"co.example p=reject; psd=y"}, from: "x.a.co.example", spf: "y.a.co.example", want: Pass, policy: PolicyReject},
		{name: "psd=y: the domain's own record takes precedence", zone: []string{"co.example p=reject; psd=y", "a.co.example p=none"}, from: "x.a.co.example", want: Fail},
		{name: "psd=y: the registry writes itself", zone: []string{"co.example p=reject; psd=y"}, from: "co.example", spf: "co.example", want: Pass, policy: PolicyReject},
		{name: "psd=y: its customers do not write for it", zone: []string{"co.example p=reject; psd=y"}, from: "co.example", spf: "a.co.example", want: Fail, policy: PolicyReject},
		{name: "a top-level domain that forgets psd=y is no organisation", zone: []string{"example p=reject"}, from: "a.example", spf: "b.example", want: Fail, policy: PolicyReject},

		{name: "no p, but reports", zone: []string{"a.example rua=mailto:d@a.example"}, from: "a.example", want: Fail},
		{name: "no p, no reports", zone: []string{"a.example adkim=r"}, from: "a.example", want: None},
		{name: "a wrong p", zone: []string{"a.example p=all"}, from: "a.example", want: None},
		{name: "a wrong sp makes p none", zone: []string{"a.example p=reject; sp=all; rua=mailto:d@a.example"}, from: "a.example", want: Fail},
		{name: "two records are none", zone: []string{"a.example p=reject", "a.example p=none"}, from: "a.example", want: None},
		{name: "odd, but clear", zone: []string{"a.example  P = Reject ;; x ;"}, from: "a.example", want: Fail, policy: PolicyReject},
	} {
		z := newZone()
		for _, r := range c.zone {
			name, text, _ := strings.Cut(r, " ")
			z.txt["_dmarc."+name] = append(z.txt["_dmarc."+name], "v=DMARC1; "+text)
		}
		if c.exist != "" {
			z.txt[c.exist] = []string{"hello"}
		}
		m := message(messageFrom("x@" + c.from))
		if c.spf != "" {
			m.SPF = spfPass(c.spf)
		}
		p := New(z, Settings{}).Verify(t.Context(), m)
		if p.DMARC.Result != c.want || p.DMARC.Policy != c.policy {
			t.Errorf("%s: %+v, want %s %s", c.name, p.DMARC, c.want, c.policy)
		}
	}
}

func TestAMessageIsAsGoodAsItsWorstAuthor(t *testing.T) {
	z := newZone(
		"_dmarc.good.example v=DMARC1; p=none",
		"_dmarc.bank.example v=DMARC1; p=reject",
		"_dmarc.xn--bcher-kva.example v=DMARC1; p=reject",
		"_dmarc.shop.example v=DMARC1; p=quarantine",
		"_dmarc.down.example !")
	v := New(z, Settings{})
	for _, c := range []struct {
		from    []string
		want    Result
		policy  DMARCPolicy
		authors int
	}{
		{[]string{"a@good.example"}, Pass, PolicyNone, 1},
		{[]string{"a@GOOD.Example, b@good.example"}, Pass, PolicyNone, 1},
		{[]string{"a@good.example, b@bank.example"}, Fail, PolicyReject, 2},
		{[]string{"a@good.example", "b@bank.example"}, Fail, PolicyReject, 2},
		{[]string{"b@bank.example", "a@good.example"}, Fail, PolicyReject, 2},
		{[]string{"a@good.example, b@other.example"}, Fail, PolicyNone, 2},
		{[]string{"a@good.example, b@shop.example, b@bank.example"}, Fail, PolicyReject, 3},
		{[]string{"<a@good.example> <b@bank.example>"}, Fail, PolicyReject, 2},
		{[]string{"<a@good.example> b@bank.example"}, Fail, PolicyReject, 2},
		{[]string{"a@bank.example@good.example"}, Fail, PolicyReject, 2},
		{[]string{"b@b\u00fccher.example"}, Fail, PolicyReject, 1},
		{[]string{"a@down.example"}, TempError, PolicyNone, 1},
		{[]string{"a@good.example, a@down.example"}, TempError, PolicyNone, 2},
		{nil, Fail, PolicyNone, 0},
		{[]string{""}, Fail, PolicyNone, 0},
		{[]string{"root"}, Fail, PolicyNone, 0},
		{[]string{"a@[192.0.2.1]"}, Fail, PolicyNone, 0},
		{[]string{"a@good.example, a@[192.0.2.1]"}, Fail, PolicyNone, 1},
		{[]string{"a@1.example,a@2.example,a@3.example,a@4.example,a@5.example,a@6.example"}, Fail, PolicyNone, 5},
		// Display names, comments and quoted strings do not count as authors.
		{[]string{`"b@bank.example" <a@good.example>`}, Pass, PolicyNone, 1},
		{[]string{"b@bank.example <a@good.example>"}, Pass, PolicyNone, 1},
		{[]string{"a@good.example (b@bank.example (really), )"}, Pass, PolicyNone, 1},
		{[]string{`Doe, John <"b@bank.example, "@good.example>`}, Pass, PolicyNone, 1},
		{[]string{"The shop: a@good.example, b@good.example;"}, Pass, PolicyNone, 1},
		{[]string{`Anna "the boss <a@good.example>`}, Pass, PolicyNone, 1},
	} {
		m := message(messageFrom(c.from...))
		m.SPF = spfPass("good.example")
		d := v.Verify(t.Context(), m).DMARC
		if d.Result != c.want || d.Policy != c.policy || len(d.Authors) != c.authors || (d.Result == Pass) != (d.Reason == "") {
			t.Errorf("%q: %+v, want %s %s and %d authors", c.from, d, c.want, c.policy, c.authors)
		}
	}
}

// A signature does not authenticate a second From header that is added above the signed one.
func TestASignatureStandsForTheAuthorsThatItCovers(t *testing.T) {
	v := New(shopZone(), Settings{})
	for _, c := range []struct {
		covers []string
		above  string
		want   Result
	}{
		{[]string{"From"}, "", Pass},
		{[]string{"From"}, "From: The boss <boss@shop.example>\r\n", Fail},
		{[]string{"From", "From"}, "", Pass},
	} {
		m := signWith(t, sampleMessage, dkim.SignOptions{HeaderKeys: c.covers})
		p := v.Verify(t.Context(), message(c.above+m))
		if p.DKIM[0].Result != Pass || p.DMARC.Result != c.want {
			t.Errorf("%v: %+v", c, p)
		}
	}
}

// Each mailing list and forwarder adds its signature above the author's.
func TestAnAuthorsSignatureIsFoundBelowMany(t *testing.T) {
	m := signWith(t, sampleMessage, dkim.SignOptions{})
	for i := range 20 {
		m = fmt.Sprintf("DKIM-Signature: v=1; a=rsa-sha256; d=list%d.example; s=s; h=from; bh=AA==; b=AA==\r\n", i) + m
	}
	if p := New(shopZone(), Settings{}).Verify(t.Context(), message(m)); p.DMARC.Result != Pass || len(p.DKIM) != maxSignatures {
		t.Errorf("%+v", p)
	}
}

// The names are those of the example in RFC 9989 section 4.10.
func TestTreeWalkHasEightSteps(t *testing.T) {
	z := newZone()
	v := New(z, Settings{})
	v.Verify(t.Context(), message(messageFrom("x@a.b.c.d.e.f.g.h.i.j.mail.example.com")))
	want := []string{"a.b.c.d.e.f.g.h.i.j.mail.example.com", "g.h.i.j.mail.example.com", "h.i.j.mail.example.com",
		"i.j.mail.example.com", "j.mail.example.com", "mail.example.com", "example.com", "com"}
	for i, name := range want {
		want[i] = "TXT _dmarc." + name
	}
	if !slices.Equal(z.queries, want) {
		t.Errorf("asked for %s", strings.Join(z.queries, "\n"))
	}
}

// The number of DNS queries is bounded for any message, and domains unrelated to the author get no tree walk.
func TestDNSQueryCountIsBounded(t *testing.T) {
	var m strings.Builder
	deep := strings.Repeat("x.", 20)
	for i := range 100 {
		fmt.Fprintf(&m, "DKIM-Signature: v=1; a=rsa-sha256; d=%sd%d.example; s=s; h=from; bh=AA==; b=AA==\r\n", deep, i)
	}
	for i := range 100 {
		fmt.Fprintf(&m, "From: a@%sa%d.example\r\n", deep, i)
	}
	z := newZone()
	p := New(z, Settings{}).Verify(t.Context(), Message{Open: func() io.Reader { return strings.NewReader(m.String() + "\r\n") }, SPF: spfPass(deep + "spf.example")})
	if limit := maxSignatures + maxAuthors*maxWalkSteps; len(z.queries) > limit || p.DMARC.Result != Fail {
		t.Errorf("%d questions, want %d at most; %+v", len(z.queries), limit, p.DMARC)
	}
}
