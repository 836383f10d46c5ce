package delivery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestSmarthostGetsTheProvidersSignatureOnlyIfThereIsNoOther(t *testing.T) {
	signature := func(algorithm, domain string) string {
		return "DKIM-Signature: a=" + algorithm + "; bh=d=;\r\n c=relaxed/relaxed;\r\n d=" + domain + "; h=From;\r\n b=abc\r\n d==\r\n"
	}
	customer, customerEd := signature("rsa-sha256", "jansen.example"), signature("ed25519-sha256", "jansen.example")
	provider, providerEd := signature("rsa-sha256", "provider.example"), signature("ed25519-sha256", "provider.example")
	const feedbackID = "Feedback-ID: 1\r\n"
	cases := map[string]struct{ added, submitted, want string }{
		"customer's key":     {customer + provider, "", customer},
		"two customer keys":  {customer + customerEd + provider, "", customer + customerEd},
		"no other":           {provider, "", provider},
		"two provider keys":  {provider + providerEd, "", provider},
		"signed by server":   {provider + providerEd, strings.ToLower(customer), ""},
		"never the author's": {customer, customer, customer},
		"former domain":      {customer + signature("rsa-sha256", "former.example"), "", customer},
	}
	for name, c := range cases {
		for _, lines := range []int{1, 20000} {
			t.Run(fmt.Sprint(name, "/", lines), func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					direct := f.serve(directAddr, &fakeMX{extensions: allExtensions})
					smarthost := f.serve(relayAddr, &fakeMX{extensions: allExtensions})
					f.addMX("world.example", "mx.world.example")
					body := c.submitted + "Subject: hello\r\n\r\n" + strings.Repeat(provider, lines)
					for _, login := range []mail.Login{"jansen", "bakker"} {
						f.copies = []spool.Copy{{PrependHeaders: c.added + feedbackID, Sender: &spool.Sender{Login: login}}}
						f.enqueue("out/world.example", mail.Envelope{From: "a@jansen.example"}, body, "b@world.example")
					}
					f.advance(time.Minute)
					for server, signatures := range map[*fakeMX]string{direct: c.added, smarthost: c.want} {
						got, want := server.received(), signatures+feedbackID+body
						if len(got) != 1 {
							t.Fatalf("%d messages arrived", len(got))
						}
						if got[0].body != want || !strings.Contains(got[0].from, fmt.Sprint("SIZE=", len(want))) {
							t.Errorf("got %s\n%.500s\nwant %d bytes:\n%.500s", got[0].from, got[0].body, len(want), want)
						}
					}
				}, relayForJansen)
			})
		}
	}
}
