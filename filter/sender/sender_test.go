package sender

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

func TestScore(t *testing.T) {
	auth := func(spf, dkim, dmarc msgauth.Result) func(*Facts) {
		return func(f *Facts) {
			author := msgauth.Author{Result: dmarc, SPF: spf == msgauth.Pass, DKIM: dkim == msgauth.Pass, Inconclusive: spf == msgauth.TempError}
			f.Auth = msgauth.Report{SPF: msgauth.SPF{Result: spf}, DMARC: msgauth.DMARC{Authors: []msgauth.Author{author}}}
			if f.Authenticated = author.SPF || author.DKIM; dkim != msgauth.None {
				f.Auth.DKIM = []msgauth.Signature{{Domain: "shop.example", Result: dkim}}
			}
		}
	}
	const pass, fail, none = msgauth.Pass, msgauth.Fail, msgauth.None
	passes, fails, unknown := auth(pass, pass, pass), auth(fail, fail, fail), auth(msgauth.TempError, msgauth.TempError, msgauth.TempError)
	for _, c := range []struct {
		auth, change func(*Facts)
		want         string
	}{
		{passes, nil, "SPF pass (-0.2), DKIM pass (-0.3), DMARC pass (-0.5)"},
		{fails, nil, "SPF fail (1.5), DMARC fail (0.5)"},
		{unknown, nil, ""},
		{auth(msgauth.SoftFail, fail, none), nil, "SPF softfail (0.8), DKIM fail (0.3)"},
		{auth(none, none, none), nil, "no SPF or DKIM (0.5)"},
		{auth(fail, pass, none), nil, "DKIM pass (-0.3)"},
		{fails, func(f *Facts) { f.Forwarded = true }, ""},
		{fails, func(f *Facts) { f.Client, f.Helo = netip.Addr{}, "pc" }, ""},
		{unknown, func(f *Facts) { f.Correspondent, f.Reputation = true, -1 }, ""},
		{auth(pass, none, none), func(f *Facts) { f.Correspondent, f.Reputation = true, 0.5 }, "bad reputation (1.4), SPF pass (-0.2), known correspondent (-20.0)"},
		{passes, func(f *Facts) { f.Lookalike.Likeness = Confusable }, "confusable domain (5.0)"},
		{unknown, func(f *Facts) { f.Helo, f.Reverse.Status = "192.0.2.7", ReverseMissing }, "no reverse DNS (0.8), invalid HELO (0.7)"},
		{unknown, func(f *Facts) { f.Helo = "[192.0.2.7]" }, ""},
		{auth(none, none, none), func(f *Facts) { f.HeloForged = true }, "forged HELO (1.5), no SPF or DKIM (0.5)"},
		{auth(none, pass, none), func(f *Facts) { f.HeloForged = true }, "DKIM pass (-0.3)"},
		{auth(none, none, none), func(f *Facts) { f.Reverse = Reverse{"7-2-0-192.dsl.example", ReverseConfirmed} }, "no SPF or DKIM (0.5), generic reverse DNS (0.5)"},
		{auth(none, none, none), func(f *Facts) { f.EnvelopeDomain.Status, f.AuthorDomain.Status = DomainNullMX, DomainMissing }, "nonexistent domain (2.0)"},
		{auth(none, pass, none), func(f *Facts) { f.EnvelopeDomain.Status = DomainMissing }, "nonexistent domain (0.8), DKIM pass (-0.3)"},

		// A web form on a badly configured host, and a customer's sister domain.
		{auth(none, none, fail), func(f *Facts) {
			f.Helo, f.Reverse.Status, f.EnvelopeDomain.Status = "web01", ReverseMissing, DomainMissing
		}, "nonexistent domain (1.4), no reverse DNS (0.5), invalid HELO (0.5), DMARC fail (0.3)"},
		{fails, func(f *Facts) { f.Helo, f.Lookalike.Likeness = "mail", OtherSuffix }, "SPF fail (1.2), same name in another TLD (0.6), invalid HELO (0.5), DMARC fail (0.4)"},
		{fails, func(f *Facts) { f.Lookalike.Likeness = Similar }, "similar domain (2.5), SPF fail (1.5), DMARC fail (0.5)"},
		{unknown, func(f *Facts) { f.Client, f.Reverse.Status = netip.MustParseAddr("192.168.1.9"), ReverseMissing }, ""},

		// Forwarders have a proper name.
		{fails, func(f *Facts) { f.Forwarded, f.Reverse.Status = true, ReverseMissing }, "SPF fail (1.5), no reverse DNS (0.8), DMARC fail (0.5)"},
		{fails, func(f *Facts) { f.Forwarded, f.Reverse = true, Reverse{"7-2-0-192.vps.example", ReverseConfirmed} }, ""},

		// Without the DNS failure, these senders might have been authenticated.
		{unknown, func(f *Facts) { f.EnvelopeDomain.Status = DomainMissing }, "nonexistent domain (0.8)"},
		{unknown, func(f *Facts) { f.HeloForged = true }, ""},
		{auth(none, none, none), func(f *Facts) {
			f.Auth.SPF.Result, f.Reverse = msgauth.TempError, Reverse{"o1.192-0-2-7.bulk.example", ReverseConfirmed}
		}, ""},
	} {
		f := Facts{Author: "anna@shop.example", Client: netip.MustParseAddr("192.0.2.7"), Helo: "mx.shop.example"}
		if c.auth(&f); c.change != nil {
			c.change(&f)
		}
		got := policy.Signals(Score(&f))
		for i := range got {
			if detail := mail.HideContent(got[i].Detail); strings.Contains(detail, "shop.example") && detail != f.Helo {
				t.Errorf("%s quotes the From header without a mark: %s", got[i].Name, detail)
			}
			got[i].Detail = ""
		}
		if text := policy.FormatSignals(got); text != c.want {
			t.Errorf("got %q, want %q for %+v", text, c.want, f)
		}
	}
}

func TestEverySignalIsDocumented(t *testing.T) {
	doc, err := os.ReadFile("../../doc/howto/filter.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range Names() {
		if !strings.Contains(string(doc), "`"+name+"`") {
			t.Errorf("the filter guide does not list %q", name)
		}
	}
}

func TestFindLookalike(t *testing.T) {
	own := []mail.Domain{"mail.bouwman.nl", "bouwman.be", "abc.nl", "smith.com", "pereira.com.br", "xn--mller-bau-q9a.de"}
	for domain, want := range map[string]Likeness{
		"bouwman.nl": Unlike, "news.bouwman.be": Unlike, "bakker.nl": Unlike, "bouwman.zendesk.com": Unlike,
		"abd.nl": Unlike, "abc.com": Unlike, "smyth.com": Unlike, "bouwmannen.nl": Unlike,
		"bouwman.com": OtherSuffix, "bouwman.de": OtherSuffix, "bouwman.co.uk": OtherSuffix, "pereira.com.ar": OtherSuffix,
		"bouman.nl": Similar, "bowuman.nl": Similar, "bouw-man.com": Similar, "bouwmán.nl": Similar, "muller-bau.de": Similar,
		"smith.co": Similar, "bouwman.nl.evil.example": Similar, "bouwman-nl.com": Similar,
		"b0uwman.nl": Confusable, "bouwrnan.nl": Confusable, "x.bouvvman.com": Confusable, "b\u043euwman.nl": Confusable, "\u0430bc.nl": Confusable,
	} {
		if got := FindLookalike(mail.Domain(idn.ToASCII(domain)), own); got.Likeness != want {
			t.Errorf("%s: got %+v, want likeness %d", domain, got, want)
		}
	}
}

func TestIsPersonal(t *testing.T) {
	for field, want := range map[string]bool{
		"Subject: Re: the order": true, "Auto-Submitted: no": true,
		"Auto-Submitted: auto-replied": false, "Precedence: bulk": false, "Subject: Automatic reply: pills": false,
		"Content-Type: multipart/report; report-type=disposition-notification": false, "List-Id: <a.example>": false, "Resent-From: a@b.example": false,
	} {
		h := mimeparse.Open(strings.NewReader(field+"\r\n\r\n"), mimeparse.Primary).Header
		if IsPersonal(h, "piet@jansen.example") != want || IsPersonal(h, mail.Null) {
			t.Errorf("%s: want %v, and false for the null sender", field, want)
		}
	}
}

func TestWasAuthenticated(t *testing.T) {
	for results, want := range map[string]bool{
		"mx; spf=pass smtp.mailfrom=bounce.shop.example; dkim=none":                     true,
		"mx; spf=fail smtp.mailfrom=shop.example;\r\n\tdkim=pass header.d=shop.example": true,
		"mx; spf=pass smtp.mailfrom=evil.example; dkim=fail header.d=shop.example":      false,
		"mx; dkim=pass": false,
	} {
		if WasAuthenticated(results, "shop.example") != want {
			t.Errorf("%q: want %v", results, want)
		}
	}
}
