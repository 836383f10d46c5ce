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

// OnDemand is for customers who ask for their mail; etrn.Service does it.
type OnDemand interface {
	// AccountByAddress says whose a client is by its address alone; empty: nobody's.
	AccountByAddress(netip.Addr) (mail.Login, error)
	// ETRN lets the mail of a domain's account be pushed to its server, and says how many messages
	// are waiting.
	ETRN(ctx context.Context, login mail.Login, name string) (waiting int64, err error)
	// Wake does so for all mail of an account that has sent a message to itself.
	Wake(ctx context.Context, login mail.Login)
	// ATRN takes the queue of an account for a connection that its server has made, and gives what
	// pushes the mail over it. names are the domains, with commas between them; empty: all. An error
	// is a *mail.Error: NotFound where no mail waits.
	ATRN(ctx context.Context, login mail.Login, names string) (push func(c net.Conn, stop <-chan struct{}), err error)
}

// customer is whose the client is: by the name with which it has signed in, or by its address.
// Empty: nobody's, or nobody can say now.
func (s *session) customer() mail.Login {
	if s.authClient != nil {
		return s.authClient.Login
	}
	if s.srv.deps.OnDemand == nil || s.ipResolved {
		return s.ipAccount
	}
	login, err := s.srv.deps.OnDemand.AccountByAddress(s.client)
	if err != nil {
		s.srv.log.Error("cannot look up the customer for an IP address", "client", s.name, "error", err)
		return ""
	}
	s.ipAccount, s.ipResolved = login, true
	s.trace.SetAccount(login)
	return login
}

// advertiseETRN says in the answer to EHLO what who has said it may use. Programs that sign in do not
// say EHLO again, and want to find it there before.
func (s *session) advertiseETRN() {
	s.conn.SetExtensions()
	if s.srv.deps.OnDemand != nil && (s.customer() != "" || len(s.AuthMechanisms()) > 0) {
		s.conn.SetExtensions("ETRN")
	}
}

// etrn starts the delivery of a customer's mail (RFC 1985). It goes to his server as always, never
// over this connection, so nothing is lost if somebody else asks from his address.
func (s *session) etrn(arg []byte) (strict.Response, bool) {
	login := s.customer()
	switch {
	case s.srv.deps.OnDemand == nil:
		return s.rejectCommand(syntaxError(502, 1, "ETRN not available"))
	case login == "" && len(s.AuthMechanisms()) > 0:
		return s.rejectCommand(reject(reasonAuth, 530, mail.Status{5, 7, 0}, "authentication required: "+s.name+" is not a known customer address"))
	case login == "":
		return s.rejectCommand(syntaxError(502, 1, "ETRN is for customers only, and "+s.name+" is not a known customer address"))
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
		return strict.Response{Reply: mail.Reply{Code: 251, Text: "no messages waiting for " + string(login)}}, true
	}
	return strict.Response{Reply: mail.Reply{Code: 253, Text: fmt.Sprintf("%d pending messages for %s started", waiting, login)}}, true
}

// etrnRejection has the codes of RFC 1985 section 5.2. A program that asks for several domains may
// leave the rest out after one that is refused: so the text names it.
func etrnRejection(name string, err error) *rejection {
	switch mail.KindOf(err) {
	case mail.Invalid:
		return syntaxError(501, 4, causeText(err))
	case mail.Denied:
		return reject(reasonRelay, 459, mail.Status{}, fmt.Sprintf("%s not allowed: %s", name, causeText(err)))
	case mail.Conflict:
		return reject(reasonUnavailable, 458, mail.Status{}, fmt.Sprintf("cannot start delivery for %s: %s", name, causeText(err)))
	}
	return reject(reasonUnavailable, 458, mail.Status{}, fmt.Sprintf("cannot start delivery for %s now; try again later", name)).withDetail("%v", err)
}

// wakeOwnQueue: a message that a customer sends to a domain of his own starts the delivery of all that
// waits for him, his message included (B7). Which of our names he sends it to does not matter: he
// is known by his address at the edge as well.
func (s *session) wakeOwnQueue(ctx context.Context) {
	if s.srv.deps.OnDemand == nil || !slices.ContainsFunc(s.tx.queues, spool.QueueName.IsAccount) {
		return
	}
	if login := s.customer(); login != "" && slices.Contains(s.tx.queues, spool.AccountQueue(login)) {
		s.srv.deps.OnDemand.Wake(ctx, login)
	}
}
