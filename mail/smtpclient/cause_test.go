package smtpclient

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"syscall"
	"testing"

	"bsmtpd/mail"
)

func TestTheMostUsefulErrorIsReported(t *testing.T) {
	ascending := []*ConnectError{
		{Err: errNoSource},
		{Unreachable: true, Err: syscall.ENETUNREACH},
		{Unreachable: true, Err: syscall.ECONNREFUSED},
		{Host: "mx", Err: errClosed},
		{Host: "mx", Reply: mail.Reply{Code: 421, Text: "busy"}},
		{Host: "mx", Err: errors.New("TLS: connection reset by peer")},
		{Host: "mx", Err: errors.New("TLS: " + textPinMismatch)},
		{PolicyFailed: true, Err: errors.New("no TLSA record matches")},
	}
	for i, high := range ascending {
		for _, low := range ascending[:i] {
			if moreSevere(low, high) != high || moreSevere(high, low) != high {
				t.Errorf("%q hides %q", low, high)
			}
		}
	}
}

func TestRefusedClientCertificateIsCheckedForItsUsage(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	for usage, want := range map[x509.ExtKeyUsage]Cause{
		x509.ExtKeyUsageServerAuth: CauseCertUsage, x509.ExtKeyUsageClientAuth: CauseCertRefused, x509.ExtKeyUsageAny: CauseCertRefused,
	} {
		template := &x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{usage}}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range []*ConnectError{
			{Err: errors.New("TLS: TLS alert from the server: bad certificate")},
			{Reply: mail.Reply{Code: 421, Text: "mx Error: Client certificate not trusted"}},
		} {
			e.explainClientCert(&tls.Certificate{Certificate: [][]byte{der}})
			if got := CauseOf(e.AsReply().String()); got != want {
				t.Errorf("%q has the cause %q, want %q", e, got, want)
			}
		}
	}
}
