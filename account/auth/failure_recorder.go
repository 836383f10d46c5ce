package auth

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// FailureRecorder records the failed logins that explain why a customer cannot send mail.
type FailureRecorder struct {
	Directory      directory.Reader
	Relay          relay.Reader
	IsKnownAddress func(mail.Login, netip.Addr) bool             // reports whether the account has logged in from the address
	Sessions       func(mail.Login) ([]directory.Session, error) // returns the account's network sessions
	Record         func(relay.Client, mail.Reply, relay.RejectionCause)
}

// RecordWrongPassword records a wrong password for a sending account. The customer's server then cannot send any
// mail, which would otherwise show only in its own log. A failure from an unknown address is marked as such,
// because it may be password guessing.
func (f *FailureRecorder) RecordWrongPassword(c relay.Client, from netip.Addr) {
	r := mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "username or password is wrong"}
	cause := relay.RejectedOther
	if !f.isCustomerAddress(c.Login, from.Unmap().WithZone("")) {
		cause = relay.RejectedUnknownAddress
		r.Text += ", from an address that is not known as the customer's"
	}
	f.Record(c, r, cause)
}

// RecordRejection records a failed login from one of the customer's own addresses. It helps to explain why a
// customer cannot send, for example because a phone on their network has an old password. Failures from other
// addresses are ignored, because they say nothing about the customer.
func (f *FailureRecorder) RecordRejection(c relay.Client, from netip.Addr, err error) {
	var e *mail.Error
	if c.Login == "" || !errors.As(err, &e) {
		return
	}
	var r mail.Reply
	switch {
	case mail.CodeOf(err) == mail.CodeTooManyWrongLogins: // mail.Limit can also mean overload
		r = mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: RateLimitText}
	case e.Kind == mail.Conflict:
		r = mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: "the secret was revoked"}
	case e.Kind == mail.Denied && e.Status == mail.Status{} && c.Server == "": // RecordWrongPassword covers sending accounts
		r = mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "username or password is wrong"}
	default:
		return
	}
	if from = from.Unmap().WithZone(""); f.isCustomerAddress(c.Login, from) {
		r.Text += fmt.Sprintf(", from <%s>", from)
		f.Record(c, r, relay.RejectedOther)
	}
}

// isCustomerAddress reports whether a is assigned to the account, or the account has logged in from it.
func (f *FailureRecorder) isCustomerAddress(login mail.Login, a netip.Addr) bool {
	if f.IsKnownAddress(login, a) {
		return true
	}
	if owner, err := f.Directory.ByAddress(a); err == nil && owner == login {
		return true
	}
	if c, ok, err := f.Relay.ByAddress(a); err == nil && ok && c.Login == login {
		return true
	}
	sessions, err := f.Sessions(login)
	return err == nil && slices.ContainsFunc(sessions, func(s directory.Session) bool { return s.IsOnline() && s.Address == a })
}
