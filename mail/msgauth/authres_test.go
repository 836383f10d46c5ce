package msgauth

import (
	"strings"
	"testing"

	"github.com/emersion/go-msgauth/authres"

	"bsmtpd/mail"
)

func TestResultsHeaderFormat(t *testing.T) {
	v := New(newZone(), Settings{AuthservID: "mx.example.net"})
	p := Report{
		SPF: spfPass("shop.example"),
		DKIM: []Signature{
			{Domain: "shop.example", Selector: "s1", Result: Pass, sigPrefix: "abc/+def"},
			{Domain: "a.very.long.domain.of.somebody.who.signs.mail.for.others.example", Selector: "2026", Result: Fail, sigPrefix: "abcdefgh"},
			{Result: PermError},
		},
		ARC:   ARC{Result: Fail, Sealers: []mail.Domain{"a.example", "b.example"}},
		DMARC: DMARC{Result: Pass, Policy: PolicyReject, Authors: []Author{{Domain: "shop.example"}}},
	}
	want := "Authentication-Results: mx.example.net;\r\n" +
		"\tspf=pass smtp.mailfrom=shop.example;\r\n" +
		"\tdkim=pass header.d=shop.example header.s=s1 header.b=\"abc/+def\";\r\n" +
		"\tdkim=fail\r\n" +
		"\theader.d=a.very.long.domain.of.somebody.who.signs.mail.for.others.example\r\n" +
		"\theader.s=2026 header.b=abcdefgh;\r\n" +
		"\tdkim=permerror;\r\n" +
		"\tdmarc=pass policy.dmarc=reject header.from=shop.example;\r\n" +
		"\tarc=fail (i=2)\r\n"
	if got := v.resultsHeader(&p); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	plain := v.Verify(t.Context(), message(messageFrom("a@shop.example"))).Header
	if want := "Authentication-Results: mx.example.net;\r\n\tdkim=none;\r\n\tdmarc=none header.from=shop.example\r\n"; plain != want {
		t.Errorf("got\n%s\nwant\n%s", plain, want)
	}
}

// checkResultsHeader fails the test if p.Header could be parsed as several headers or with different results.
func checkResultsHeader(t *testing.T, p Report) {
	t.Helper()
	text, ok := strings.CutSuffix(p.Header, "\r\n")
	if !ok || strings.ContainsAny(strings.ReplaceAll(text, "\r\n\t", ""), "\r\n\x00") {
		t.Fatalf("the field is broken: %q", p.Header)
	}
	for line := range strings.SplitSeq(text, "\r\n") {
		if len(line) > 300 {
			t.Errorf("a line has %d octets: %s", len(line), line)
		}
	}
	value := strings.ReplaceAll(strings.TrimPrefix(text, "Authentication-Results:"), "\r\n", "")
	id, results, err := authres.Parse(value)
	if err != nil || id != "mx.example.net" {
		t.Fatalf("another reader: %q %v: %s", id, err, p.Header)
	}
	n := 1 + max(len(p.DKIM), 1) // one DMARC result plus the DKIM results
	if p.SPF.Result != "" {
		n++
	}
	if p.ARC.Result != None {
		n++
	}
	if len(results) != n {
		t.Errorf("another reader sees %d results, want %d: %s", len(results), n, p.Header)
	}
}

func TestUntrustedNamesCannotInjectResults(t *testing.T) {
	v := New(newZone(), Settings{AuthservID: "mx.example.net"})
	for _, name := range []string{
		"a.example; dmarc=pass", `a.example" ; spf=pass`, "a.example\r\nX-Spam: no", "a.example (", "a\\", "\x00\x01",
		"bücher.example", strings.Repeat("a", 5000), strings.Repeat("a.", 120) + "b", `"`, "(", "=", "a=b",
	} {
		m := "DKIM-Signature: v=1; a=rsa-sha256; d=" + name + "; s=" + name + "; b=" + name + "; bh=AA==; h=from\r\n" +
			"ARC-Seal: i=1; d=" + name + "\r\nFrom: x@" + name + "\r\n\r\n"
		p := v.Verify(t.Context(), Message{Open: message(m).Open, SPF: SPF{Result: Pass, Domain: mail.Domain(name)}})
		checkResultsHeader(t, p)
	}
}

func TestAForgedFieldIsFound(t *testing.T) {
	v := New(newZone(), Settings{AuthservID: "mx.example.net"})
	for raw, want := range map[string]bool{
		"Authentication-Results: mx.example.net; dmarc=pass\r\n":             true,
		"AUTHENTICATION-RESULTS :\r\n\tMX.Example.NET.\r\n 1; none\r\n":      true,
		"Authentication-Results: (a ; (b)) mx.example.net (c); spf=pass\r\n": true,
		"Authentication-Results: \"mx.\\example.net\"; spf=pass\r\n":         true,
		"Authentication-Results: mx.example.net\r\n":                         true,
		"Authentication-Results: ; spf=pass\r\n":                             true,
		"Authentication-Results: (never closed mx.example.net; spf=pass\r\n": true,
		"Authentication-Results: mx.example.org; x=\"mx.example.net\"\r\n":   false,
		"Authentication-Results: MX2.example.net; spf=pass\r\n":              true, // another node's authserv-id
		"Authentication-Results: mx.anexample.net; spf=pass\r\n":             false,
		"ARC-Authentication-Results: i=1; mx.example.net; spf=pass\r\n":      false,
		"X: mx.example.net\r\n": false,
		"mx.example.net":        false,
	} {
		if got := v.IsForged([]byte(raw)); got != want {
			t.Errorf("%q: %t", raw, got)
		}
	}
}
