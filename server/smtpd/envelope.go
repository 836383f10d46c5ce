package smtpd

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/emersion/go-smtp"

	"bsmtpd/account/recipient"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
)

// Limits of RFC 3461 sections 4.4 and 4.2.
const (
	maxEnvID = 100
	maxORCPT = 500
)

// Mail implements smtp.Session (RFC 5321 section 4.1.1.2). It takes the address from strict.Conn, because go-smtp
// receives only a dummy address.
func (s *session) Mail(_ string, opts *smtp.MailOptions) (err error) {
	defer s.recoverPanic(&err)
	s.pendingRejection = nil
	s.traceAddress(false)
	if r := s.mail(opts); r != nil {
		return s.replyError(r)
	}
	return nil
}

func (s *session) mail(opts *smtp.MailOptions) *rejection {
	if r := s.checkGrant(); r != nil {
		return r
	}
	s.fallbacks.keepPlain = true
	switch {
	case s.tx.open:
		return badSequence("nested MAIL command; send RSET first")
	case s.messages >= s.cfg.MaxMessages:
		return rejectAndClose(reasonSession, 421, mail.Status{4, 7, 0}, "too many messages on this connection; reconnect to send more")
	case len(opts.EnvelopeID) > maxEnvID:
		opts.EnvelopeID = "" // DSNs will lack it, but the next server would reject it
	}
	if r := s.setRequireTLS(opts.RequireTLS); r != nil {
		return r
	}
	env := mail.Envelope{EnvID: opts.EnvelopeID, UTF8: opts.UTF8, EightBit: opts.Body == smtp.Body8BitMIME}
	switch opts.Return {
	case smtp.DSNReturnFull:
		env.Return = mail.ReturnFull
	case smtp.DSNReturnHeaders:
		env.Return = mail.ReturnHeaders
	}
	if s.tx.tls == mail.TLSRequired {
		env.Return = mail.ReturnHeaders // the DSN may travel without TLS (RFC 8689 section 4.3)
	}
	if path := string(s.conn.Path()); path != "" {
		var err error
		if env.From, err = parseSender(path, opts.UTF8, s.cfg.Hostname); err != nil {
			return toRejection(err)
		}
	}
	if r := s.admit(&env, opts.Size); r != nil {
		return r
	}
	s.tx.open, s.tx.env, s.tx.size = true, env, opts.Size
	return nil
}

// admit checks the declared size, whether the node can accept mail, and the listener's sender policy.
func (s *session) admit(env *mail.Envelope, size int64) *rejection {
	if size > int64(s.cfg.MaxMessage) {
		return reject(reasonSize, 552, mail.Status{5, 3, 4},
			fmt.Sprintf("message exceeds the size limit of %d octets", int64(s.cfg.MaxMessage)))
	}
	if err := s.srv.deps.Admit(); err != nil {
		return admitRejection(err)
	}
	if err := s.listener.handler.mail(s, env); err != nil {
		return toRejection(err)
	}
	return nil
}

// Rcpt implements smtp.Session (RFC 5321 section 4.1.1.3).
func (s *session) Rcpt(_ string, opts *smtp.RcptOptions) (err error) {
	defer s.recoverPanic(&err)
	s.pendingRejection = nil
	s.traceAddress(true)
	if r := s.rcpt(opts); r != nil {
		return s.replyError(r)
	}
	s.tx.rcptCount++
	return nil
}

func (s *session) rcpt(opts *smtp.RcptOptions) *rejection {
	if r := s.checkGrant(); r != nil {
		return r
	}
	if s.tx.srsProbe != "" || s.tx.recipientIndex(s.tx.overQuotaRcpt) >= 0 {
		return needsSeparateTransaction()
	}
	path := string(s.conn.Path())
	to := mail.Recipient{Notify: parseNotify(opts.Notify)}
	if !s.listener.allowDSN && s.tx.submitter == nil {
		// Success DSNs, from this server or the next, would be backscatter to a forged sender. DSN is therefore not
		// advertised to unauthenticated clients. If they send NOTIFY=SUCCESS anyway, they get the default
		// notifications.
		to.Notify &^= mail.NotifySuccess
	}
	var r *rejection
	var err error
	if to.Original, r = parseORCPT(opts, s.conn.ORCPTType()); r != nil {
		return r
	}
	if to.Address, err = s.parseRecipient(path); err != nil {
		return s.rejectRecipient(toRejection(err))
	}
	if accepted, r := s.matchVerification(to.Address); accepted || r != nil {
		return r
	}
	if r := s.matchComplaintAddress(path, &to); r != nil {
		return r
	}
	if r := s.matchCaseReply(&to); r != nil {
		return r
	}
	if accepted, r := s.matchRelayTest(&to.Address); accepted || r != nil {
		return r
	}
	i := s.tx.recipientIndex(to.Address)
	if i < 0 && len(s.tx.to) >= s.cfg.MaxRecipients || s.tx.rcptCount >= 2*s.cfg.MaxRecipients {
		// With 452, the message is still sent to the accepted recipients (RFC 5321 section 4.5.3.1.10).
		return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, "too many recipients; send to the rest separately")
	}
	if i >= 0 {
		if r := s.reserveRecipient(&to); r != nil { // go-smtp stores every RCPT, including duplicates
			return r
		}
		s.tx.to[i].Notify = unionNotify(s.tx.to[i].Notify, to.Notify)
		return nil
	}
	return s.addRecipient(to)
}

// addRecipient checks a new recipient, and adds it to the transaction.
func (s *session) addRecipient(to mail.Recipient) *rejection {
	if s.tx.budget.IsExceeded() {
		return needsSeparateTransaction()
	}
	defer func(accepted int) {
		if len(s.tx.to) == accepted {
			delete(s.tx.forwards, to.Address)
		}
	}(len(s.tx.to))
	queue, err := s.listener.handler.rcpt(s, to.Address)
	if errors.Is(err, errSRSProbe) {
		return s.acceptSRSProbe(to.Address)
	}
	if err == nil {
		err = s.checkRules(to.Address, queue)
	}
	if err != nil {
		return s.rejectRecipient(toRejection(err))
	}
	if s.tx.env.From.IsNull() && len(s.tx.to) > 0 && queue != s.tx.queues[0] {
		// If only one of two customers turned out to be over quota, that copy could not be bounced.
		return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, "a message without a sender is limited to one customer; send it separately to the others")
	}
	if len(s.tx.to) > 0 && s.tx.mayLackSender(to.Address) != s.tx.mayLackSender(s.tx.to[0].Address) {
		return needsSeparateTransaction() // a deferral after DATA would delay the other recipients too
	}
	if !s.tx.takeBudget(to.Address) {
		return needsSeparateTransaction()
	}
	if r := s.reserveRecipient(&to); r != nil {
		return r
	}
	s.tx.to = append(s.tx.to, to)
	s.tx.queues = append(s.tx.queues, queue)
	s.trace.SetAccount(queue.Login())
	return nil
}

// checkRules applies operator rules to a recipient that the listener's handler has accepted.
func (s *session) checkRules(to mail.Address, queue spool.QueueName) error {
	if s.srv.deps.CheckRules == nil {
		return nil
	}
	err := s.srv.deps.CheckRules(s.srv.checkCtx, rulebook.Mail{FromAccount: s.tx.submitterLogin(), From: s.tx.env.From, To: to, Queue: queue, Client: s.client, Helo: s.helo})
	if err == nil {
		return nil
	}
	return asTemporary(err)
}

// submitterLogin returns the account that submits the message, or "" for an external sender.
func (t *transaction) submitterLogin() mail.Login {
	if t.submitter == nil {
		return ""
	}
	return t.submitter.Login
}

const (
	recipientBytes = 160 // fixed memory cost of a recipient here and in go-smtp, excluding its strings
	freeRecipients = 4   // recipients per message that count as part of the connection's memory
)

// reserveRecipient reserves memory for a recipient until the transaction ends.
func (s *session) reserveRecipient(to *mail.Recipient) *rejection {
	if s.tx.rcptCount < freeRecipients {
		return nil
	}
	n := int64(recipientBytes + 2*len(to.Address) + len(to.Original))
	if !s.srv.bodies.reserve(n, int64(s.shared.MaxBodyMemory)) {
		return reject(reasonMemory, 452, mail.Status{4, 3, 1}, "too many messages in progress; send to the remaining recipients separately")
	}
	s.tx.reservedBytes += n
	return nil
}

func parseNotify(list []smtp.DSNNotify) (n mail.Notify) {
	for _, keyword := range list {
		switch keyword {
		case smtp.DSNNotifyNever:
			n |= mail.NotifyNever
		case smtp.DSNNotifySuccess:
			n |= mail.NotifySuccess
		case smtp.DSNNotifyFailure:
			n |= mail.NotifyFailure
		case smtp.DSNNotifyDelayed:
			n |= mail.NotifyDelay
		}
	}
	return n
}

// parseORCPT returns the decoded ORCPT parameter as "type;address". kind is the address type if go-smtp does not
// support it. Control characters are rejected, because the value is copied into DSNs.
func parseORCPT(opts *smtp.RcptOptions, kind string) (string, *rejection) {
	if opts.OriginalRecipient == "" {
		return "", nil
	}
	isControl := func(r rune) bool { return r < ' ' || 0x7f <= r && r < 0xa0 }
	if len(kind)+len(opts.OriginalRecipient) > maxORCPT || strings.ContainsFunc(opts.OriginalRecipient, isControl) {
		return "", syntaxError(501, 4, "ORCPT must be \"type;address\" in xtext (RFC 3461)")
	}
	if kind == "" {
		kind = strings.ToLower(string(opts.OriginalRecipientType))
	}
	return kind + ";" + opts.OriginalRecipient, nil
}

// parseRecipient parses the forward-path of RCPT. It replaces this server's postmaster addresses with the
// configured one, and accepts "postmaster" without a domain (RFC 5321 section 4.5.1).
func (s *session) parseRecipient(path string) (mail.Address, error) {
	if strings.EqualFold(path, "postmaster") {
		path += "@" + s.cfg.Hostname
	}
	a, err := parseAddress(path, s.tx.env.UTF8)
	if i := strings.IndexFunc(a.Local(), idn.IsInvisible); err == nil && i >= 0 {
		// No such mailbox exists, and the next server's bounce would not explain why.
		r, _ := utf8.DecodeRuneInString(a.Local()[i:])
		return "", reject(reasonSyntax, 553, mail.Status{5, 1, 3}, fmt.Sprintf("the address contains an invisible character (%s), possibly from copy and paste; retype the address", fmt.Sprintf("%U", r)))
	}
	if err != nil || s.cfg.postmaster == "" || !a.IsOffice() {
		return a, err
	}
	if d, err := s.resolver().Lookup(a); err == nil && s.resolver().IsForPostmaster(a, d) {
		return s.cfg.postmaster, nil
	}
	return a, nil
}

// resolver returns a resolver that can look up addresses, but not expand them; see mxHandler.resolver.
func (s *session) resolver() recipient.Resolver {
	return recipient.Resolver{Directory: s.srv.deps.Directory, Hostname: s.cfg.Hostname, Postmaster: s.cfg.postmaster}
}

// rejectRecipient counts a rejected recipient, and closes the connection once max_rejected_recipients is exceeded. "Too
// many recipients" replies and deferrals by a rule do not count, nor do up to max_recipients deferrals by a quota or
// by deferUndoable. They are not the client's fault, and disconnecting would keep the message from ever reaching the
// other recipients. The same applies to an upstream MX host.
func (s *session) rejectRecipient(r *rejection) *rejection {
	isDeferral := r.reason == rulebook.RejectReason && r.Temporary()
	isFull := r.reason == reasonQuota && r.Temporary()
	if isFull || r.isUndoable {
		s.deferredRcpts++
		isDeferral = s.deferredRcpts <= s.cfg.MaxRecipients
	}
	if s.isUpstream() || r.hangUp || r.reason == reasonSyntax || r.Status == (mail.Status{4, 5, 3}) || isDeferral {
		return r
	}
	s.rejectedRcpts++
	if s.rejectedRcpts > s.cfg.MaxRejected {
		return rejectAndClose(reasonErrors, 421, mail.Status{4, 7, 0}, "too many rejected recipients; closing the connection")
	}
	return r
}

// recipientIndex returns the index of a in t.to, or -1.
func (t *transaction) recipientIndex(a mail.Address) int {
	for i := range t.to {
		if t.to[i].Address == a {
			return i
		}
	}
	return -1
}

// unionNotify merges the NOTIFY parameters of a duplicate recipient. The result includes every notification that
// either requests.
func unionNotify(a, b mail.Notify) mail.Notify {
	withDefault := func(n mail.Notify) mail.Notify {
		if n == 0 {
			return mail.NotifyFailure | mail.NotifyDelay
		}
		return n
	}
	if a == b {
		return a
	}
	u := withDefault(a) | withDefault(b)
	if u != mail.NotifyNever {
		u &^= mail.NotifyNever
	}
	return u
}

// targets groups the recipients by queue, in order of first appearance. The caller owns the returned slices.
func (t *transaction) targets() []spool.Target {
	to := append(make([]mail.Recipient, 0, len(t.to)), t.to...)
	sameQueue := true
	for _, q := range t.queues {
		sameQueue = sameQueue && q == t.queues[0]
	}
	if sameQueue {
		return []spool.Target{{Queue: t.queues[0], To: to}}
	}
	var out []spool.Target
	indexOf := map[spool.QueueName]int{}
	for i, q := range t.queues {
		n, ok := indexOf[q]
		if !ok {
			n = len(out)
			indexOf[q] = n
			out = append(out, spool.Target{Queue: q})
		}
		out[n].To = append(out[n].To, to[i])
	}
	return out
}
