package smtpd

import (
	"strings"
)

// This file reads the error text of crypto/tls, which does not export the alerts that it sends and receives.

// isCertRejected reports whether the client aborted the handshake because it distrusts the server's certificate. In
// TLS 1.3, OpenSSL sends that alert unencrypted after encryption has started, which shows up as a bad record MAC.
func isCertRejected(err error) bool {
	msg := err.Error()
	isAlert := strings.Contains(msg, "remote error") && strings.Contains(msg, "certificate")
	return isAlert || strings.Contains(msg, "bad record MAC")
}

// isPlaintext reports whether a handshake failed because the client did not start with TLS. tls.RecordHeaderError also
// has other causes.
func isPlaintext(err error) bool {
	return strings.Contains(err.Error(), "does not look like a TLS handshake")
}
