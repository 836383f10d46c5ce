package outbound_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/test/measure"
)

func TestNoticeIsSignedWithProviderKey(t *testing.T) {
	fx := newFixture(t)
	const msg = "From: <tls@provider.example>\r\nTo: <tls@else.example>\r\nSubject: Report\r\n\r\nall is well\r\n"
	if signature, err := fx.checker.Signature(t.Context(), "provider.example", []byte(msg)); signature != "" || err != nil {
		t.Fatalf("without a key: %q, %v", signature, err)
	}
	fx.publish(fx.addKey("", "provider.example", false))
	signature, err := fx.checker.Signature(t.Context(), "provider.example", []byte(msg))
	if err != nil {
		t.Fatal(err)
	}
	if got := verifyDKIM(fx, signature+msg); got["provider.example bsmtp1"] != msgauth.Pass {
		t.Errorf("a receiver finds %v in\n%s", got, signature+msg)
	}
}

const testBounce = "From: Mail Delivery System <MAILER-DAEMON@mx.provider.example>\r\nTo: <anna@else.example>\r\nSubject: Undelivered\r\n" +
	"Content-Type: text/plain\r\n\r\nno such user\r\n"

func TestNoticeIsSignedWithTheBestAlignedKey(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.DKIM.Domain = "provider-mail.example"
	fx.start()
	fx.addKey("", "mx.provider.example", false) // never published
	for _, c := range []struct {
		login     mail.Login
		add, want mail.Domain
	}{
		{"", "unrelated.example", ""},
		{"jansen", "jansen.provider.example", ""},
		{"", "provider-mail.example", "provider-mail.example"},
		{"", "news.provider.example", "news.provider.example"},
		{"", "provider.example", "provider.example"},
	} {
		fx.publish(fx.addKey(c.login, c.add, false))
		signature := fx.checker.SignNotice(t.Context(), []byte(testBounce))
		got := verifyDKIM(fx, signature+testBounce)
		if c.want == "" && signature != "" || c.want != "" && (len(got) != 1 || got[string(c.want)+" bsmtp1"] != msgauth.Pass) {
			t.Errorf("after adding %s, a receiver finds %v; want a signature of %q", c.add, got, c.want)
		}
	}
}

func TestNoticeSignatureCoversAddedHeaders(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("", "provider.example", false))
	signed := fx.checker.SignNotice(t.Context(), []byte(testBounce)) + testBounce
	for _, added := range []string{"Content-Type: multipart/mixed; boundary=x\r\n", "Reply-To: <thief@else.example>\r\n"} {
		if got := verifyDKIM(fx, added+signed); got["provider.example bsmtp1"] != msgauth.Fail {
			t.Errorf("with %q, a receiver finds %v", added, got)
		}
	}
}

func TestNoticeIsSentUnsignedIfTheKeyIsUnusable(t *testing.T) {
	fx := newFixture(t)
	fx.apply(func(tx kv.Tx) error {
		return relay.RestoreDKIM(tx, "", "provider.example", []relay.DKIMKey{{Selector: "old", RSA: []byte("damaged"), ActiveSince: 1}})
	})
	if signature := fx.checker.SignNotice(t.Context(), []byte(testBounce)); signature != "" || !strings.Contains(fx.log.String(), "unsigned") {
		t.Errorf("signature %q, log %q", signature, fx.log.String())
	}
}

// Allocation stands in for time: copying a field once per line would allocate gigabytes.
func TestFoldedHeaderIsSignedSealedAndVerifiedInLinearSpace(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.publish(fx.addKey("", "provider.example", false))
	sealer, err := fx.checker.Sealer(t.Context(), "provider.example")
	if err != nil {
		t.Fatal(err)
	}
	text := "From: <info@jansen.example>\r\nSubject: x\r\n" + strings.Repeat(" x\r\n", 50_000) + "\r\n" + strings.Repeat("\r\n", 1<<20) + "hello\r\n"
	var report msgauth.Report
	cost := measure.Cold(t, 1, func() {
		sent := fx.mustSend(text)
		verifier := msgauth.New(fx.dns, msgauth.Settings{AuthservID: "mx.provider.example"})
		msg := msgauth.Message{Open: func() io.Reader { return strings.NewReader(sent) }}
		report = verifier.Verify(t.Context(), msg)
		seal, err := (*msgauth.Sealer)(sealer).Seal(t.Context(), msg, &report, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		sent = seal + sent
		report = verifier.Verify(t.Context(), msg)
	})
	if report.ARC.Result != msgauth.Pass || len(report.DKIM) != 1 || report.DKIM[0].Result != msgauth.Pass {
		t.Errorf("ARC %+v, DKIM %+v", report.ARC, report.DKIM)
	}
	measure.AtMost(t, "allocated bytes", cost.Bytes, 23*int64(len(text)))
}
