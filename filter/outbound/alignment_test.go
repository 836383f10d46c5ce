package outbound_test

import (
	"io"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

func TestNoSignatureIsAlignedWithAnUnownedAuthor(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.publish(fx.addKey("jansen", "jansen.provider.example", false))
	fx.publish(fx.addKey("", "provider.example", false))
	fx.register("bakker", "shop.jansen.example")
	fx.cfg.DKIM.Domain, fx.deps.Directory.ProviderDomains = "provider.example", []mail.Domain{"provider.example"}
	fx.start()
	signer := func(fields string) string {
		_, rest, _ := strings.Cut(fields, " d=")
		d, _, _ := strings.Cut(rest, ";")
		return d
	}
	for from, want := range map[string]string{
		"jansen@provider.example":                                   "provider.example",
		"a@jansen.provider.example":                                 "jansen.provider.example",
		"root@localhost":                                            "provider.example",
		"Jansen, Jan <info@jansen.example>":                         "jansen.example",
		"Jan (sales <info@jansen.example>":                          "jansen.example",
		"jan@else.example, Jan <info@jansen.example>":               "jansen.example",
		`"billing@provider.example" <info@jansen.example>`:          "jansen.example",
		"a@shop.jansen.example":                                     "provider.example",
		"billing@provider.example":                                  "",
		"bakker@provider.example":                                   "",
		"a@www.provider.example":                                    "",
		"a@jansen.provider.example, billing@provider.example":       "",
		"jansen@provider.example\r\nFrom: billing@provider.example": "",
	} {
		if got := signer(fx.mustSend("From: " + from + "\r\n\r\nhello\r\n")); got != want {
			t.Errorf("%q is signed by %q, want %q", from, got, want)
		}
	}
	// Without a From header the sender becomes the author. Only a local program may use the provider's.
	for local, want := range map[bool]string{true: "provider.example", false: ""} {
		env := relay.Envelope{Client: relay.Client{Login: "jansen"}, From: "root@relay.provider.example", To: []mail.Address{"anna@else.example"}, Local: local}
		out, err := fx.checker.CheckMessage(t.Context(), env, policy.Message{Open: func() io.Reader { return strings.NewReader("Subject: cron\r\n\r\n") }})
		if got := signer(out.PrependHeaders); got != want || err != nil {
			t.Errorf("local %t: signed by %q (%v), want %q", local, got, err, want)
		}
	}
}
