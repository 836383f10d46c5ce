package outbound_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// signAsProvider publishes a key for provider.example and makes that the provider's signing domain.
func (fx *fixture) signAsProvider() {
	fx.publish(fx.addKey("", "provider.example", false))
	fx.cfg.DKIM.Domain = "provider.example"
	fx.deps.Directory.ProviderDomains = []mail.Domain{"provider.example"}
	fx.start()
}

// signersOf returns the domains of a message's signatures, from the top. All must verify.
func signersOf(fx *fixture, text string) string {
	fx.t.Helper()
	message := msgauth.Message{Open: func() io.Reader { return strings.NewReader(text) }}
	var domains []string
	for _, s := range msgauth.New(fx.dns, msgauth.Settings{}).Verify(fx.t.Context(), message).DKIM {
		if s.Result != msgauth.Pass {
			fx.t.Errorf("the signature of %s has the result %s (%s) in\n%s", s.Domain, s.Result, s.Reason, text)
		}
		domains = append(domains, string(s.Domain))
	}
	return strings.Join(domains, " ")
}

func TestProviderAddsASecondSignatureUnlessItIsAligned(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.publish(fx.addKey("jansen", "jansen.provider.example", false))
	fx.addKey("jansen", "unpublished.example", false)
	fx.signAsProvider()
	for from, want := range map[string]string{
		"info@jansen.example":       "jansen.example provider.example",
		"info@shop.jansen.example":  "jansen.example provider.example",
		"info@unpublished.example":  "provider.example",
		"jansen@free.example":       "provider.example",
		"jansen@provider.example":   "provider.example",
		"a@jansen.provider.example": "jansen.provider.example",

		`"billing@provider.example" <info@jansen.example>`:      "jansen.example",
		"info@jansen.example, jansen@provider.example":          "jansen.example",
		"info@jansen.example\r\nFrom: billing@PROVIDER.example": "jansen.example",
	} {
		if got := signersOf(fx, fx.mustSend("From: "+from+"\r\n\r\nhello\r\n")); got != want {
			t.Errorf("%q is signed by %q, want %q", from, got, want)
		}
	}
}

func TestAnUnusableKeyCostsOnlyItsOwnSignature(t *testing.T) {
	for _, c := range []struct {
		login  mail.Login
		domain mail.Domain
		want   string
	}{
		{"", "provider.example", "jansen.example"},
		{"jansen", "jansen.example", "provider.example"},
	} {
		fx := newFixture(t)
		fx.publish(fx.addKey("jansen", "jansen.example", false))
		fx.signAsProvider()
		fx.mustSend(testMessage) // activates both keys
		fx.apply(func(tx kv.Tx) error {
			put := relay.PutDKIM{Login: c.login, Domain: c.domain, RSA: slices.Clone(fx.nextRSAKey()), By: "op"}
			clear(put.RSA[:100])
			selector, err := put.Apply(tx, fx.now())
			if err != nil {
				return err
			}
			_, err = relay.ChangeDKIM{Login: c.login, Domain: c.domain, Selector: selector, Forced: true}.Apply(tx, fx.now(), 0)
			return err
		})
		if got := signersOf(fx, fx.mustSend(testMessage)); got != c.want {
			t.Errorf("with a damaged key for %s, the message is signed by %q, want %q", c.domain, got, c.want)
		}
		if !strings.Contains(fx.log.String(), "domain="+string(c.domain)) {
			t.Errorf("the log does not name %s:\n%s", c.domain, &fx.log)
		}
	}
}

// A customer's own feedback headers count only under their own signature (RFC 9477).
func TestSignaturesKeepTheCustomersFeedbackHeadersValid(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.signAsProvider()
	secret := fx.nextRSAKey()
	key, err := dnsrecords.NewSigner(secret)
	if err != nil {
		t.Fatal(err)
	}
	record, _ := dnsrecords.DKIMRecordText(secret)
	fx.dns.txt["own._domainkey.jansen.example"] = []string{record}
	text := "CFBL-Address: fbl@jansen.example\r\nFeedback-ID: a:b:c:jansen\r\n" + testMessage
	var signed strings.Builder
	if err := dkim.Sign(&signed, strings.NewReader(text), &dkim.SignOptions{Domain: "jansen.example", Selector: "own", Signer: key}); err != nil {
		t.Fatal(err)
	}
	if got := signersOf(fx, fx.mustSend(signed.String())); got != "jansen.example provider.example jansen.example" {
		t.Errorf("signed by %q", got)
	}
}

func TestEverySignatureCoversFeedbackHeaders(t *testing.T) {
	fx, _, _ := newFeedbackFixture(t) // adds a header whose name ends in Feedback-ID
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.signAsProvider()
	const headers = "Feedback-ID: a:b:c:jansen\r\nCFBL-Address: fbl@jansen.example\r\nCFBL-Feedback-ID: 1:2\r\n"
	for _, from := range []string{"info@jansen.example", "jansen@free.example", "jansen@provider.example"} {
		sent := fx.mustSend(headers + "From: " + from + "\r\n\r\nhello\r\n")
		signersOf(fx, sent)
		for header := range strings.Lines(headers) {
			changed := strings.Replace(sent, "\n"+header, "\n"+strings.Replace(header, ": ", ": x", 1), 1)
			if got := validSigners(fx, changed); got != "" {
				t.Errorf("%s: after a change to %q, the signatures of %q are valid", from, header, got)
			}
		}
	}
	// A smarthost may add its own Feedback-ID.
	sent := fx.mustSend("From: info@jansen.example\r\n\r\nhello\r\n")
	if !strings.Contains(sent, relay.FeedbackHeader) {
		t.Fatalf("no %s in\n%s", relay.FeedbackHeader, sent)
	}
	signersOf(fx, headers+sent)
}

// validSigners returns the domains of a message's valid signatures, from the top.
func validSigners(fx *fixture, text string) string {
	message := msgauth.Message{Open: func() io.Reader { return strings.NewReader(text) }}
	var domains []string
	for _, s := range msgauth.New(fx.dns, msgauth.Settings{}).Verify(fx.t.Context(), message).DKIM {
		if s.Result == msgauth.Pass {
			domains = append(domains, string(s.Domain))
		}
	}
	return strings.Join(domains, " ")
}
