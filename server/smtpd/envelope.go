package smtpd

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/emersion/go-smtp"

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

// Mail implements smtp.Session (RFC 5321 section 4.1.1.2). The address is the wire's:
// go-smtp gets another in its place.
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
	switch {
	case s.tx.open:
		return badSequence("nested MAIL command; send RSET first")
	case s.messages >= s.cfg.MaxMessages:
		return rejectAndClose(reasonSession, 421, mail.Status{4, 7, 0}, "too many messages on this connection; reconnect to send more")
	case len(opts.EnvelopeID) > maxEnvID:
		opts.EnvelopeID = "" // its sender may miss it in a notification; the next server refuses it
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
		env.Return = mail.ReturnHeaders // a notification may travel otherwise (RFC 8689 section 4.3)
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

// admit says whether a message may come at all.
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
	path := string(s.conn.Path())
	to := mail.Recipient{Notify: parseNotify(opts.Notify)}
	if !s.listener.allowDSN && s.tx.submitter == nil {
		// Whoever forges a sender could have him told of each delivery, by us or by the next
		// server. So strangers are not offered to be (DSN is not in the answer to EHLO), and
		// who asks all the same is told of failures, like one who does not.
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
	if accepted, r := s.matchRelayTest(&to.Address); accepted || r != nil {
		return r
	}
	i := s.tx.recipientIndex(to.Address)
	if i < 0 && len(s.tx.to) >= s.cfg.MaxRecipients || s.tx.rcptCount >= 2*s.cfg.MaxRecipients {
		// RFC 5321 section 4.5.3.1.10: 452, and the message goes to the others.
		return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, "too many recipients; send to the rest separately")
	}
	if i >= 0 {
		if r := s.reserveRecipient(&to); r != nil { // go-smtp remembers each RCPT
			return r
		}
		s.tx.to[i].Notify = unionNotify(s.tx.to[i].Notify, to.Notify)
		return nil
	}
	queue, err := s.listener.handler.rcpt(s, to.Address)
	if err == nil {
		err = s.checkRules(to.Address, queue)
	}
	if err != nil {
		return s.rejectRecipient(toRejection(err))
	}
	if s.tx.env.From.IsNull() && len(s.tx.to) > 0 && queue != s.tx.queues[0] {
		// Should one of two customers have no room in the end, nobody could be told.
		return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, "a message without a sender is limited to one customer; send it separately to the others")
	}
	if r := s.reserveRecipient(&to); r != nil {
		return r
	}
	s.tx.to = append(s.tx.to, to)
	s.tx.queues = append(s.tx.queues, queue)
	s.trace.SetAccount(queue.Login())
	return nil
}

// checkRules asks the operators' rules about a recipient whom the listener would take.
func (s *session) checkRules(to mail.Address, queue spool.QueueName) error {
	if s.srv.deps.CheckRules == nil {
		return nil
	}
	err := s.srv.deps.CheckRules(s.srv.checkCtx, rulebook.Mail{FromAccount: s.tx.submitterLogin(), From: s.tx.env.From, To: to, Queue: queue, Client: s.client, Helo: s.helo})
	if err == nil {
		return nil
	}
	delete(s.tx.forwards, to)
	return asTemporary(err)
}

// submitterLogin is the customer who sends the message; empty: a stranger does.
func (t *transaction) submitterLogin() mail.Login {
	if t.submitter == nil {
		return ""
	}
	return t.submitter.Login
}

const (
	recipientBytes = 160 // of a recipient, besides its words: here and in go-smtp
	freeRecipients = 4   // of a message, which count as part of the connection
)

// reserveRecipient counts what a recipient costs until the message has ended.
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

// parseORCPT is ORCPT as "type;address", decoded; kind is its type where go-smtp
// does not know it. It is written into notifications, so it must be one line.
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

// parseRecipient reads the address of RCPT. That of the postmaster is the configured one;
// RFC 5321 section 4.5.1 wants it taken without a domain, too.
func (s *session) parseRecipient(path string) (mail.Address, error) {
	if strings.EqualFold(path, "postmaster") {
		path += "@" + s.cfg.Hostname
	}
	a, err := parseAddress(path, s.tx.env.UTF8)
	if i := strings.IndexFunc(a.Local(), idn.IsInvisible); err == nil && i >= 0 {
		// No mailbox is called so. It would be returned by the next server, in words that nobody understands.
		r, _ := utf8.DecodeRuneInString(a.Local()[i:])
		return "", reject(reasonSyntax, 553, mail.Status{5, 1, 3}, fmt.Sprintf("the address contains an invisible character (%s), possibly from copy and paste; retype the address", fmt.Sprintf("%U", r)))
	}
	if err != nil || s.cfg.postmaster == "" || !a.IsOffice() {
		return a, err
	}
	if d, err := s.srv.deps.Directory.Lookup(a); err == nil && s.isForPostmaster(a, d) {
		return s.cfg.postmaster, nil
	}
	return a, nil
}

func (s *session) isPostmaster(a mail.Address) bool {
	return strings.EqualFold(string(a), "postmaster@"+s.cfg.Hostname)
}

// rejectRecipient ends the connection at last. One who is to be named again with fewer others is no
// mistake of the client's, nor is one whom a rule puts off: were it cut off for him, the message would never get to anybody.
func (s *session) rejectRecipient(r *rejection) *rejection {
	if r.hangUp || r.reason == reasonSyntax || r.Status == (mail.Status{4, 5, 3}) || r.reason == rulebook.RejectReason && r.Temporary() {
		return r
	}
	s.rejectedRcpts++
	if s.rejectedRcpts > s.cfg.MaxRejected {
		return rejectAndClose(reasonErrors, 421, mail.Status{4, 7, 0}, "too many rejected recipients; closing the connection")
	}
	return r
}

// recipientIndex is the index of a recipient, or -1.
func (t *transaction) recipientIndex(a mail.Address) int {
	for i := range t.to {
		if t.to[i].Address == a {
			return i
		}
	}
	return -1
}

// unionNotify is what is asked for an address that was given twice: whoever
// wants to hear of something does.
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

// targets groups the recipients by queue, queues in the order in which they were
// first named. The slices are the caller's to keep.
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
