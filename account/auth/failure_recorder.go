package auth

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// FailureRecorder records the failed logins that explain why a customer cannot send mail.
type FailureRecorder struct {
	Directory      directory.Reader
	Relay          relay.Reader
	IsKnownAddress func(mail.Login, netip.Addr) bool             // reports whether the account has logged in from there
	Sessions       func(mail.Login) ([]directory.Session, error) // returns the account's network sessions
	Record         func(relay.Client, mail.Reply)
}

// RecordWrongPassword writes down that a customer's server has a wrong password: then none of its mail leaves, and its own log
// alone would tell. From elsewhere it may be somebody who guesses.
func (f *FailureRecorder) RecordWrongPassword(c relay.Client, from netip.Addr) {
	r := mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "username or password is wrong"}
	if !f.isCustomerAddress(c.Login, from.Unmap().WithZone("")) {
		r.Text += relay.UnknownAddressSuffix
	}
	f.Record(c, r)
}

// RecordRejection writes down who could not log in at a place of the customer's: he calls because "nobody can send", and an
// old telephone there may be why. What strangers guess elsewhere says nothing about him.
func (f *FailureRecorder) RecordRejection(c relay.Client, from netip.Addr, err error) {
	var e *mail.Error
	if c.Login == "" || !errors.As(err, &e) {
		return
	}
	var r mail.Reply
	switch {
	case e.Kind == mail.Limit && strings.Contains(e.Error(), RateLimitText): // the desk may be busy, too
		r = mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: RateLimitText}
	case e.Kind == mail.Conflict:
		r = mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: "the secret was revoked"}
	case e.Kind == mail.Denied && e.Status == mail.Status{} && c.Server == "": // of a server RecordWrongPassword has told
		r = mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "username or password is wrong"}
	default:
		return
	}
	if from = from.Unmap().WithZone(""); f.isCustomerAddress(c.Login, from) {
		r.Text += fmt.Sprintf(", from <%s>", from)
		f.Record(c, r)
	}
}

// isCustomerAddress reports an address that a customer has, or has logged in from.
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
