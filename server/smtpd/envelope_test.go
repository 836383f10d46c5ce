package smtpd

import (
	"strings"
	"testing"

	"github.com/emersion/go-smtp"
	"pgregory.net/rapid"

	"bsmtpd/mail"
)

// A parsed sender address survives a round trip through its wire form.
func TestAddressesSurviveBeingSentOn(t *testing.T) {
	part := rapid.StringOfN(rapid.RuneFrom([]rune(`ab.@"\ ,:(>é-+`)), 0, 12, -1)
	rapid.Check(t, func(t *rapid.T) {
		in := part.Draw(t, "local") + rapid.SampledFrom([]string{"", "@c.example", "@Bücher.example"}).Draw(t, "domain")
		a, err := parseSender(in, true, "mx.example")
		if err != nil {
			if !strings.ContainsAny(in, "@") || strings.HasSuffix(in, "@c.example") {
				t.Fatalf("%q: %v", in, err)
			}
			return
		}
		if !mail.IsASCII(string(a.Domain())) {
			t.Fatalf("%q has the domain %q", in, a.Domain())
		}
		if b, err := parseSender(a.Wire(), true, ""); err != nil || b.Wire() != a.Wire() {
			t.Fatalf("%q became %q: %v", a, b, err)
		}
	})
}

func TestSendersAreTakenAsTheyCome(t *testing.T) {
	srs := "SRS0=Ab3d=QM=news.webshop.example=bounce+12345-67ab-info=jansen.example"
	for in, want := range map[string]string{
		"anna@World.example": "anna@world.example", "taro..y@docomo.example": "taro..y@docomo.example", srs + "@f.example": srs + "@f.example",
		"root": "root@mx.example", "scanner 2@office.example": `"scanner 2"@office.example`, "a@b@c.example": `"a@b"@c.example`,
		`"a b"@c.example`: `"a b"@c.example`, "root@localhost": "root@localhost", "scan@[2001:DB8::1]": "scan@[2001:db8::1]",
	} {
		if got, err := parseSender(in, false, "mx.example"); err != nil || string(got) != want {
			t.Errorf("%q: %q, %v", in, got, err)
		}
	}
	for _, in := range []string{"a@", "a@b c", "a@b..c", "a\tb@c", "a@-c"} {
		if got, err := parseSender(in, false, "mx.example"); err == nil {
			t.Errorf("%q gave %q", in, got)
		}
	}
}

// ORCPT values are copied into DSNs.
func TestOriginalRecipientIsOneLine(t *testing.T) {
	for _, bad := range []string{"a\x01b", "a\x7fb", "a\u0085b", strings.Repeat("a", 501)} {
		if got, r := parseORCPT(&smtp.RcptOptions{OriginalRecipientType: "UTF-8", OriginalRecipient: bad}, ""); r == nil {
			t.Errorf("%q gave %q", bad, got)
		}
	}
	if got, r := parseORCPT(&smtp.RcptOptions{OriginalRecipientType: "UTF-8", OriginalRecipient: "k\u00e4se@x"}, ""); r != nil || got != "utf-8;k\u00e4se@x" {
		t.Errorf("got %q, %v", got, r)
	}
}

func TestNotifyOfAnAddressGivenTwice(t *testing.T) {
	for _, tt := range []struct{ a, b, want mail.Notify }{
		{0, 0, 0},
		{mail.NotifyNever, mail.NotifyNever, mail.NotifyNever},
		{mail.NotifyNever, 0, mail.NotifyFailure | mail.NotifyDelay},
		{mail.NotifyNever, mail.NotifySuccess, mail.NotifySuccess},
		{0, mail.NotifySuccess, mail.NotifySuccess | mail.NotifyFailure | mail.NotifyDelay},
	} {
		if got := unionNotify(tt.a, tt.b); got != tt.want {
			t.Errorf("%d and %d: %d, want %d", tt.a, tt.b, got, tt.want)
		}
	}
}

func FuzzSender(f *testing.F) {
	f.Add("a@b.example")
	f.Add(`"a b"@b\u00fccher.example`)
	f.Add("root")
	f.Fuzz(func(t *testing.T, in string) {
		if a, err := parseSender(in, true, "mx.example"); err == nil && strings.ContainsAny(string(a), "\r\n\x00") {
			t.Errorf("%q gave %q", in, a)
		}
	})
}

// RFC 3461 section 4.2 allows any address type, but go-smtp supports only two.
func TestAnOriginalRecipientMayBeOfAnyType(t *testing.T) {
	f := newFixture(t).serve()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<>", "250")
	for _, tt := range []struct{ rcpt, reply, want string }{
		{"<a@customer.example> ORCPT=X400;/c+3Dgb/ NOTIFY=DELAY", "250", "x400;/c=gb/"},
		{"<b@customer.example>", "250", ""},
		{"<c@customer.example> notify=delay orcpt=rfc822;c+40x", "250", "rfc822;c@x"},
		{"<d@customer.example> ORCPT=x400;d ORCPT=utf-8;d", "501", ""},
		{"<e@customer.example> ORCPT=X-local;e", "250", "x-local;e"},
		{`<"f> ORCPT=x400;f"@customer.example>`, "250", ""},
		{"<g@customer.example> ORCPT=x400;", "501", ""},
		{"<g@customer.example> ORCPT=;g", "501", ""},
		{"<g@customer.example> ORCPT=x_y;g", "501", ""},
		{"<g@customer.example> ORCPT=x400;+0D+0A", "501", ""},
		{"<g@customer.example> ORCPT=x400;" + strings.Repeat("g", 497), "501", ""},
	} {
		c.cmd("RCPT TO:"+tt.rcpt, tt.reply)
		if tt.reply != "250" {
			continue
		}
		c.cmd("DATA", "354")
		c.cmd(".", "250")
		c.cmd("MAIL FROM:<>", "250")
		all := f.stored()
		to := all[len(all)-1].Targets[0].To[0]
		if to.Original != tt.want || (to.Notify == mail.NotifyDelay) != strings.Contains(strings.ToUpper(tt.rcpt), "NOTIFY=DELAY") {
			t.Errorf("%s: stored as %+v", tt.rcpt, to)
		}
	}
}
