package smtpclient

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"syscall"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

func TestTheMostUsefulErrorIsReported(t *testing.T) {
	ascending := []*ConnectError{
		{Err: errNoSource},
		{Unreachable: true, Err: syscall.ENETUNREACH},
		{Unreachable: true, Err: syscall.ECONNREFUSED},
		{Host: "mx", Err: errClosed},
		{Host: "mx", Reply: mail.Reply{Code: 421, Text: "busy"}},
		{Host: "mx", Err: tlsError(syscall.ECONNRESET)},
		{Host: "mx", Err: tlsError(verifyPins(&x509.Certificate{}, nil))},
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
	for usage, want := range map[x509.ExtKeyUsage]fault.Cause{
		x509.ExtKeyUsageServerAuth: fault.CertUsage, x509.ExtKeyUsageClientAuth: fault.CertRefused, x509.ExtKeyUsageAny: fault.CertRefused,
	} {
		template := &x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{usage}}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range []*ConnectError{
			{Err: tlsError(&net.OpError{Op: "remote error", Err: tls.AlertError(42)})},
			new(Conn).connectError(mail.Reply{Code: 421, Text: "mx Error: Client certificate not trusted"}, errors.New("EHLO was refused")),
		} {
			e.explainClientCert(&tls.Certificate{Certificate: [][]byte{der}})
			if got := e.RepairCause(); got != want {
				t.Errorf("%q has the cause %q, want %q", e, got, want)
			}
		}
	}
}

func TestFaultDependsOnTheErrorAndNotOnItsText(t *testing.T) {
	const imitation = "TLS: the server's certificate does not match the route's pin; connection refused; DNS: timed out"
	withFallback := &ConnectError{Err: timeoutError("slow"), dialFailed: true}
	withFallback.AddFallback(&ConnectError{Err: tlsError(errPlainPort)})
	for _, c := range []struct {
		err  *ConnectError
		want fault.Info
	}{
		{&ConnectError{Err: errors.New(imitation)}, fault.Info{Cause: fault.Other}},
		{new(Conn).connectError(mail.Reply{Code: 530, Text: imitation}, errClosed), fault.Info{Cause: fault.Other, ReplyClass: 5}},
		{&ConnectError{Err: syscall.ECONNREFUSED}, fault.Info{Cause: fault.Closed}},
		{&ConnectError{Err: &net.DNSError{Err: "connection refused"}}, fault.Info{Cause: fault.DNS}},
		{&ConnectError{Err: &net.DNSError{IsNotFound: true}}, fault.Info{Cause: fault.NoName}},
		{&ConnectError{Err: errClosed}, fault.Info{Cause: fault.Lost}},
		{&ConnectError{Err: syscall.ECONNRESET, dialFailed: true}, fault.Info{Cause: fault.Unreachable}},
		{&ConnectError{Err: errors.New("no match"), PolicyFailed: true}, fault.Info{Cause: fault.TLS}},
		{&ConnectError{Err: &net.OpError{Op: "remote error", Err: errors.New("bad record MAC")}}, fault.Info{Cause: fault.TLS}},
		{&ConnectError{Err: ErrReassigned}, fault.Info{Cause: fault.Reassigned}},
		{&ConnectError{Err: tlsError(timeoutError("slow"))}, fault.Info{Cause: fault.TLSFailed, TimedOut: true}},
		{withFallback, fault.Info{Cause: fault.Unreachable, TimedOut: true, Fallback: fault.PlainPort}},
	} {
		if got := c.err.Fault(); got != c.want {
			t.Errorf("%q: got %#v, want %#v", c.err, got, c.want)
		}
	}
}
