package outbound_test

import (
	"testing"

	"bsmtpd/mail/msgauth"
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
