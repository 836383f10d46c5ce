package outbound_test

import (
	"testing"

	"bsmtpd/mail/msgauth"
)

func TestALetterOfTheServerIsSignedByItsProvider(t *testing.T) {
	w := newSignWorld(t)
	const letter = "From: <tls@provider.example>\r\nTo: <tls@else.example>\r\nSubject: Report\r\n\r\nall is well\r\n"
	if field, err := w.desk.Signature(t.Context(), "provider.example", []byte(letter)); field != "" || err != nil {
		t.Fatalf("without a key: %q, %v", field, err)
	}
	w.publish(w.key("", "provider.example", false))
	field, err := w.desk.Signature(t.Context(), "provider.example", []byte(letter))
	if err != nil {
		t.Fatal(err)
	}
	if got := signProof(w, field+letter); got["provider.example bsmtp1"] != msgauth.Pass {
		t.Errorf("a receiver finds %v in\n%s", got, field+letter)
	}
}
