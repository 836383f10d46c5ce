// Package fault defines why a delivery attempt has not delivered mail. The code that detects a failure sets its
// Cause, and queue, route, recipient and problem records store it beside the text. Decisions depend on the Cause, so
// that neither a reworded text nor a server that repeats one can change them.
package fault

import (
	"errors"

	"bsmtpd/mail"
)

// Cause identifies a failure.
type Cause uint8

// The causes. The values are stored and must not change.
const (
	None  Cause = 0 // nothing is recorded; see legacy_text.go
	Other Cause = 1 // a server's reply, or a failure that has no cause of its own

	// Local faults say nothing about the receiving server. Their texts must not be shown to external senders.
	Bug           Cause = 2
	Stalled       Cause = 3 // the watchdog ended the session
	Queue         Cause = 4 // the queue is unreadable
	Body          Cause = 5 // the message is unreadable
	ObjectStore   Cause = 6 // the object store is unavailable
	ObjectDamaged Cause = 7 // the message's object is missing or corrupt

	// No SMTP session was established.
	Closed      Cause = 8  // the connection was refused
	DNS         Cause = 9  // a lookup got no answer
	NoSession   Cause = 10 // the route needs the address of the customer's session, and there is none
	Reassigned  Cause = 11 // the route's address is no longer the customer's
	Banner      Cause = 12 // the server refused the session in its banner
	Unreachable Cause = 13 // no TCP connection was made, for another reason than Closed

	// Results for one recipient.
	AwaitsNode    Cause = 14 // another node must confirm a DNS answer
	Kept          Cause = 15 // only in records of 1.2.0: it was rejected in an extra attempt
	LateRejection Cause = 16 // it was rejected after DATA, which may concern another recipient
	Unconfirmed   Cause = 17 // the connection was lost after the whole message had been sent
	Canceled      Cause = 18 // an operator bounced the message, and the text has the operator's reason

	// Failures of a lookup or a connection that no cause above describes.
	NoName     Cause = 19 // the host's name or address is not in DNS
	Lost       Cause = 20 // the connection was closed or reset
	Silent     Cause = 21 // the server stopped responding during a session
	Unanswered Cause = 22 // as Unconfirmed, but the server stopped responding
	TLS        Cause = 23 // the server sent a TLS alert, or does not meet the domain's TLS policy

	// Generated is a result that bsmtpd has decided itself, and that has no cause of its own. It needs protocol version 26.
	Generated Cause = 24

	// These last until the route or its server is corrected.
	PinMismatch   Cause = 32
	Unverified    Cause = 33 // the certificate fails nexthop.TLSVerify
	NoStartTLS    Cause = 34 // the route requires TLS, and the server has no STARTTLS
	PlainPort     Cause = 35 // the route has implicit TLS, and the port has not
	TLSPort       Cause = 36 // the port has implicit TLS, and the route has not
	CertUnknown   Cause = 37 // the route's client certificate is not configured
	CertRefused   Cause = 38 // the server demands a client certificate, or another one
	CertUsage     Cause = 39 // the refused client certificate is not valid for client authentication
	TLSFailed     Cause = 40 // the route requires TLS, and STARTTLS or the handshake fails for another reason
	NoPassword    Cause = 41
	NoAuth        Cause = 42 // the server offers no supported SASL mechanism
	LoginRefused  Cause = 43
	LoginDeferred Cause = 44 // a 4xx reply to AUTH
	NotLMTP       Cause = 45
)

// group classifies causes. That of an undeclared cause is zero.
type group uint8

const (
	local group = iota + 1
	remote
	repair
)

var causes = [256]struct {
	name  string
	group group
}{
	Other:         {"other", remote},
	Bug:           {"bug", local},
	Stalled:       {"stalled", local},
	Queue:         {"queue", local},
	Body:          {"body", local},
	ObjectStore:   {"object-store", local},
	ObjectDamaged: {"object-damaged", local},
	Closed:        {"closed", remote},
	DNS:           {"dns", remote},
	NoSession:     {"no-session", remote},
	Reassigned:    {"reassigned", remote},
	Banner:        {"banner", remote},
	Unreachable:   {"unreachable", remote},
	AwaitsNode:    {"awaits-node", remote},
	Kept:          {"kept", remote},
	LateRejection: {"late-rejection", remote},
	Unconfirmed:   {"unconfirmed", remote},
	Canceled:      {"canceled", remote},
	NoName:        {"no-name", remote},
	Lost:          {"lost", remote},
	Silent:        {"silent", remote},
	Unanswered:    {"unanswered", remote},
	TLS:           {"tls", remote},
	Generated:     {"generated", remote},
	PinMismatch:   {"pin-mismatch", repair},
	Unverified:    {"unverified", repair},
	NoStartTLS:    {"no-starttls", repair},
	PlainPort:     {"plain-port", repair},
	TLSPort:       {"tls-port", repair},
	CertUnknown:   {"cert-unknown", repair},
	CertRefused:   {"cert-refused", repair},
	CertUsage:     {"cert-usage", repair},
	TLSFailed:     {"tls-failed", repair},
	NoPassword:    {"no-password", repair},
	NoAuth:        {"no-auth", repair},
	LoginRefused:  {"login-refused", repair},
	LoginDeferred: {"login-deferred", repair},
	NotLMTP:       {"not-lmtp", repair},
}

// Causes returns all declared causes except None.
func Causes() (all []Cause) {
	for c := range causes {
		if causes[c].group != 0 {
			all = append(all, Cause(c))
		}
	}
	return all
}

// String returns the cause's name, which is the key of its translated texts. It is empty for None and an unknown cause.
func (c Cause) String() string { return causes[c].name }

// PermitsExpiry reports whether a failure with this cause may count toward a queue lifetime. That is false for a
// local fault and for an unknown cause.
func (c Cause) PermitsExpiry() bool { return causes[c].group == remote || c.NeedsRepair() }

// NeedsRepair reports whether the failure lasts until the route or its server is corrected.
func (c Cause) NeedsRepair() bool { return causes[c].group == repair }

// IsLogin reports whether the cause concerns the route's login.
func (c Cause) IsLogin() bool {
	return c == NoPassword || c == NoAuth || c == LoginRefused || c == LoginDeferred
}

// IsDynamicAddress reports whether the customer's line has no address, or has lost the address in the route.
func (c Cause) IsDynamicAddress() bool { return c == NoSession || c == Reassigned }

// IsDialFailure reports whether a TCP connection could not be made. The text then names the address.
func (c Cause) IsDialFailure() bool { return c == Closed || c == Unreachable }

// IsUnconfirmed reports whether the server may have accepted the message without a reply.
func (c Cause) IsUnconfirmed() bool { return c == Unconfirmed || c == Unanswered }

// IsObjectFault reports whether mail could not be read from the object store.
func (c Cause) IsObjectFault() bool { return c == ObjectStore || c == ObjectDamaged }

// IsUnreadable reports whether the message could not be read, from the spool or from the object store.
func (c Cause) IsUnreadable() bool { return c == Body || c.IsObjectFault() }

// Info describes how an attempt on a route ended. The zero Info means that nothing is recorded.
type Info struct {
	Cause      Cause `cbor:"1,keyasint,omitempty" json:"cause,omitempty"`
	ReplyClass uint8 `cbor:"2,keyasint,omitempty" json:"class,omitempty"` // the first digit of the SMTP reply; 0 if there was none
	TimedOut   bool  `cbor:"3,keyasint,omitempty" json:"timeout,omitempty"`
	Fallback   Cause `cbor:"4,keyasint,omitempty" json:"fallback,omitempty"` // why the fallback route failed too
}

// OfReply returns the Info for a reply with the given cause.
func OfReply(c Cause, r mail.Reply) Info { return Info{Cause: c, ReplyClass: uint8(r.Code / 100)} }

// IsDeferral reports whether the attempt ended with a 4xx reply.
func (i Info) IsDeferral() bool { return i.ReplyClass == 4 }

// IsRejection reports whether the attempt ended with a 5xx reply.
func (i Info) IsRejection() bool { return i.ReplyClass == 5 }

// IsRefusal reports whether the attempt ended with a 4xx or 5xx reply.
func (i Info) IsRefusal() bool { return i.IsDeferral() || i.IsRejection() }

// IsGenerated reports whether the reply is not a server's, but one whose code bsmtpd has chosen for DSNs.
func (i Info) IsGenerated() bool {
	switch i.Cause {
	case Generated, AwaitsNode, Kept, Canceled:
		return i.IsRefusal()
	}
	return causes[i.Cause].group == local && i.IsRefusal()
}

// RepairCause returns the cause if it needs a repair, and otherwise None.
func (i Info) RepairCause() Cause {
	if i.Cause.NeedsRepair() {
		return i.Cause
	}
	return None
}

// Error is an error with its Info. Its text is that of Err.
type Error struct {
	Info Info
	Err  error
}

// Error returns the text of the underlying error.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }

// Wrap gives err a cause, which takes precedence over that of an error that err wraps.
func Wrap(c Cause, err error) error { return &Error{Info: Info{Cause: c}, Err: err} }

// CauseOf returns the cause of the first Error in the chain of err, or None if there is none.
func CauseOf(err error) Cause {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Info.Cause
	}
	return None
}
