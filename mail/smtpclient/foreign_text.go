package smtpclient

// This file recognizes the failures that crypto/tls and other servers report only as text.

import (
	"errors"
	"net"
	"strings"

	"bsmtpd/mail"
)

// isCertificateAlert reports whether the server has sent a TLS alert about the client certificate (RFC 8446
// section 6.2). crypto/tls does not export the type of a received alert.
func isCertificateAlert(err error) bool {
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "remote error" {
		return false
	}
	return strings.Contains(op.Err.Error(), "certificate")
}

// refusesClientCert reports whether r is the reply of Postfix to a missing or untrusted client certificate.
func refusesClientCert(r mail.Reply) bool {
	if r.Code != 421 {
		return false
	}
	return strings.Contains(r.Text, "No client certificate presented") || strings.Contains(r.Text, "Client certificate not trusted")
}

// certificateAdvice returns a suffix for a handshake error that was caused by a certificate that crypto/tls cannot
// read, and "" for other errors. crypto/tls reads every certificate, even if it does not verify them.
// It cannot read one with a non-ASCII DNS name or a critical subject key identifier, for example. go.mod allows
// negative serial numbers.
func certificateAdvice(err error) string {
	if msg := err.Error(); strings.Contains(msg, "failed to parse certificate") || strings.Contains(msg, "unsupported type of public key") {
		return "; the server needs a well-formed certificate with an RSA, Ed25519 or NIST ECDSA key"
	}
	return ""
}
