package smtpclient

import (
	"regexp"
	"strings"

	"bsmtpd/mail"
)

// Cause identifies a connection failure that lasts until the route or its server is corrected. The values are keys
// of translated texts.
type Cause string

// The causes. The zero Cause stands for any other failure.
const (
	CausePinMismatch   Cause = "pin-mismatch"
	CauseUnverified    Cause = "unverified"   // the certificate fails nexthop.TLSVerify
	CauseNoStartTLS    Cause = "no-starttls"  // the route requires TLS, and the server has no STARTTLS
	CausePlainPort     Cause = "plain-port"   // the route has implicit TLS, and the port has not
	CauseTLSPort       Cause = "tls-port"     // the port has implicit TLS, and the route has not
	CauseCertUnknown   Cause = "cert-unknown" // the route's client certificate is not configured
	CauseCertRefused   Cause = "cert-refused" // the server demands a client certificate, or another one
	CauseCertUsage     Cause = "cert-usage"   // the refused client certificate is not valid for client authentication
	CauseTLSFailed     Cause = "tls-failed"   // the route requires TLS, and STARTTLS or the handshake fails for another reason
	CauseNoPassword    Cause = "no-password"
	CauseNoAuth        Cause = "no-auth" // the server offers no supported SASL mechanism
	CauseLoginRefused  Cause = "login-refused"
	CauseLoginDeferred Cause = "login-deferred" // a 4xx reply to AUTH
	CauseNotLMTP       Cause = "not-lmtp"
)

// The parts of error texts by which CauseOf recognizes a cause. Queue records store these texts.
const (
	textPinMismatch  = "the server's certificate does not match the route's pin"
	textPlainPort    = "the port does not use implicit TLS"
	textTLSPort      = "port 465 usually expects implicit TLS"
	textCertUnknown  = "unknown client certificate"
	textCertUsage    = "the client certificate is not valid for client authentication"
	textTLSRefused   = "STARTTLS refused"
	textNoPassword   = "the route has a user name but no password"
	textNoAuth       = "the server offers neither AUTH PLAIN nor AUTH LOGIN"
	textLoginRefused = "login refused"
	textNotLMTP      = "LHLO refused"
)

var causePatterns = []struct {
	cause   Cause
	pattern *regexp.Regexp
}{
	{CauseLoginRefused, regexp.MustCompile(`^5[0-9. ]+` + textLoginRefused)},
	{CauseLoginDeferred, regexp.MustCompile(`^4[0-9. ]+` + textLoginRefused)},
	{CauseNotLMTP, regexp.MustCompile(`^50[0-9. ]+` + textNotLMTP)},
	{CausePinMismatch, regexp.MustCompile(textPinMismatch)},
	{CauseUnverified, regexp.MustCompile(`TLS: failed to verify certificate`)},
	{CauseNoStartTLS, regexp.MustCompile(`STARTTLS.*, and the route's TLS policy is`)},
	{CausePlainPort, regexp.MustCompile(textPlainPort)},
	{CauseCertUnknown, regexp.MustCompile(textCertUnknown)},
	{CauseCertUsage, regexp.MustCompile(textCertUsage)},
	{CauseCertRefused, regexp.MustCompile(`^421 .*(No client certificate presented|Client certificate not trusted)`)}, // Postfix
	{CauseCertRefused, regexp.MustCompile(`TLS alert from the server: [a-z ]*certificate`)},                           // RFC 8446 section 6.2
	{CauseNoPassword, regexp.MustCompile(textNoPassword)},
	{CauseNoAuth, regexp.MustCompile(textNoAuth)},
	{CauseTLSPort, regexp.MustCompile(textTLSPort)},
	{CauseTLSFailed, regexp.MustCompile(`^(530 5.7.0 )?TLS: |^[0-9. ]+` + textTLSRefused)},
}

// FallbackSeparator precedes the error of a fallback route in an error text that starts with that of the route.
const FallbackSeparator = "; fallback route: "

// CauseOf returns the cause in the text of a ConnectError. It works on text, because that is all that a queue
// records of a failed attempt. The error of a fallback route is ignored.
func CauseOf(text string) Cause {
	text, _, _ = strings.Cut(text, FallbackSeparator)
	for _, p := range causePatterns {
		if p.pattern.MatchString(text) {
			return p.cause
		}
	}
	return ""
}

// Cause returns the cause of the failure.
func (e *ConnectError) Cause() Cause { return CauseOf(e.Error()) }

// IsLogin reports whether the cause concerns the route's login.
func (c Cause) IsLogin() bool {
	return c == CauseNoPassword || c == CauseNoAuth || c == CauseLoginRefused || c == CauseLoginDeferred
}

// AsReply returns the server's reply or, for a failure without one, a local reply with the error's text.
func (e *ConnectError) AsReply() mail.Reply {
	if e.Reply.Code != 0 {
		return e.Reply
	}
	return mail.Reply{Code: 530, Status: mail.Status{5, 7, 0}, Text: Printable(e.Error(), MaxReplyText)}
}

// IsLocalReply reports whether AsReply generated r for a failure with a Cause, so that only its text is meaningful.
func IsLocalReply(r mail.Reply) bool { return r.Code == 530 && CauseOf(r.Text) != "" }
