package relaytest

// This file interprets the replies of the server under test.

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// isDeferredRelayDenial reports whether a temporary reply denies relaying, as Postfix does with 454.
func isDeferredRelayDenial(r mail.Reply) bool {
	return r.Temporary() && strings.Contains(strings.ToLower(r.Text), "relay access denied")
}

// clientRejectionPatterns lists reply texts and enhanced status codes (RFC 3463, RFC 7372) that indicate a
// rejection of the sender, the client, its HELO or its lack of TLS, or a match in an unspecified access list.
// Postfix and Exim report all of these at RCPT.
var clientRejectionPatterns = [...]string{"sender", "client host", "helo", "ehlo", "tls", "encrypt", "spf", "blocked", "blacklist", "blocklist", "black list",
	"access denied", "administrative prohibition", " 5.1.7 ", " 5.1.8 ", " 5.7.10 ", " 5.7.23 ", " 5.7.24 ", " 5.7.25 ", " 5.7.27 "}

// isClientRejection reports whether a rejection may be specific to the test client, so that other clients could
// still relay.
func (t *Test) isClientRejection(r mail.Reply, local string) bool {
	text := strings.NewReplacer(local, "", string(t.Domain), "", "relay access denied", "").Replace(strings.ToLower(r.String()) + " ")
	if r.Code == 530 && !strings.Contains(text, "auth") && !strings.Contains(text, "log") {
		return true // 530 also means that STARTTLS is required (RFC 3207 section 4)
	}
	return slices.ContainsFunc(clientRejectionPatterns[:], func(pattern string) bool { return strings.Contains(text, pattern) })
}
