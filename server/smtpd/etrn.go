package smtpd

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
)

// OnDemand handles customers' requests for their queued mail. etrn.Service implements it.
type OnDemand interface {
	// AccountByAddress returns the account that has an IP address, or "" if there is none.
	AccountByAddress(netip.Addr) (mail.Login, error)
	// ETRN triggers delivery of the account's queue if name matches one of its domains, and returns the number of
	// waiting messages.
	ETRN(ctx context.Context, login mail.Login, name string) (waiting int64, err error)
	// Wake triggers delivery of an account's queue, in which the customer sender has just stored a message.
	Wake(ctx context.Context, sender, login mail.Login)
	// ATRN claims the account's queue and returns a function that delivers it over the customer's connection. names
	// lists domains separated by commas, or is empty for all. Errors are *mail.Error, with NotFound if no mail is
	// waiting.
	ATRN(ctx context.Context, login mail.Login, names string) (push func(c net.Conn, stop <-chan struct{}), err error)
}

// customer returns the client's account, identified by AUTH or else by IP address. It returns "" if there is none
// or the lookup fails.
func (s *session) customer() mail.Login {
	if s.authClient != nil {
		return s.authClient.Login
	}
	if s.srv.deps.OnDemand == nil || s.ipResolved {
		return s.ipAccount
	}
	login, err := s.srv.deps.OnDemand.AccountByAddress(s.client)
	if err != nil {
		s.srv.log.Error("cannot look up the customer for an IP address", "client", s.clientName, "error", err)
		return ""
	}
	s.ipAccount, s.ipResolved = login, true
	s.trace.SetAccount(login)
	return login
}

// advertiseETRN adds ETRN to the EHLO reply if the client is a known customer or could authenticate. Clients do not
// repeat EHLO after AUTH, so it must be advertised in advance.
func (s *session) advertiseETRN() {
	s.conn.SetExtensions()
	if s.srv.deps.OnDemand != nil && (s.customer() != "" || len(s.AuthMechanisms()) > 0) {
		s.conn.SetExtensions("ETRN")
	}
}

// etrn handles the ETRN command (RFC 1985). Mail goes to the customer's configured server and never over this
// connection, so a request by an impostor at the customer's address is harmless.
func (s *session) etrn(arg []byte) (strict.Response, bool) {
	login := s.customer()
	switch {
	case s.srv.deps.OnDemand == nil:
		return s.rejectCommand(syntaxError(502, 1, "ETRN not available"))
	case login == "" && len(s.AuthMechanisms()) > 0:
		return s.rejectCommand(reject(reasonAuth, 530, mail.Status{5, 7, 0}, "authentication required: "+s.clientName+" is not a known customer address"))
	case login == "":
		return s.rejectCommand(syntaxError(502, 1, "ETRN is for customers only, and "+s.clientName+" is not a known customer address"))
	case s.tx.open:
		return s.rejectCommand(badSequence("ETRN not allowed during a mail transaction"))
	case len(arg) == 0:
		return s.rejectCommand(syntaxError(501, 4, "domain required, for example ETRN example.org"))
	case arg[0] == '#':
		return s.rejectCommand(syntaxError(501, 4, "named queues are not supported; use ETRN with a domain"))
	}
	ctx, cancel := context.WithTimeout(s.srv.checkCtx, s.cfg.EnqueueTimeout)
	defer cancel()
	waiting, err := s.srv.deps.OnDemand.ETRN(ctx, login, string(arg))
	if err != nil {
		return s.rejectCommand(etrnRejection(string(arg), err))
	}
	if waiting == 0 {
		return strict.Response{Code: 251, Text: "no messages waiting for " + string(login)}, true
	}
	return strict.Response{Code: 253, Text: fmt.Sprintf("%d pending messages for %s started", waiting, login)}, true
}

// etrnRejection converts an ETRN error to a reply (RFC 1985 section 5.2). The text names the domain, because a
// client may skip its remaining domains after one is refused.
func etrnRejection(name string, err error) *rejection {
	switch mail.KindOf(err) {
	case mail.Invalid:
		return syntaxError(501, 4, causeText(err))
	case mail.Denied:
		return reject(reasonRelay, 459, mail.Status{}, fmt.Sprintf("%s not allowed: %s", name, causeText(err)))
	case mail.Conflict, mail.Limit:
		return reject(reasonUnavailable, 458, mail.Status{}, fmt.Sprintf("cannot start delivery for %s: %s", name, causeText(err)))
	}
	return reject(reasonUnavailable, 458, mail.Status{}, fmt.Sprintf("cannot start delivery for %s now; try again later", name)).withDetail("%v", err)
}

// wakeQueues triggers delivery of all queued mail of the message's recipients, including this message, if a customer
// sent it (guarantee B7). This works on any listener, because the MX listener also recognizes customers by IP address.
func (s *session) wakeQueues(ctx context.Context) {
	if s.srv.deps.OnDemand == nil || !slices.ContainsFunc(s.tx.queues, spool.QueueName.IsAccount) {
		return
	}
	sender := s.customer()
	if sender == "" {
		return
	}
	for _, q := range slices.Compact(slices.Sorted(slices.Values(s.tx.queues))) {
		if q.IsAccount() {
			s.srv.deps.OnDemand.Wake(ctx, sender, q.Login())
		}
	}
}
