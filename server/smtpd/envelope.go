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
	defer s.caught(&err)
	s.told = nil
	s.tapAddress(false)
	if r := s.mail(opts); r != nil {
		return s.say(r)
	}
	return nil
}

func (s *session) mail(opts *smtp.MailOptions) *refusal {
	if r := s.checkGrant(); r != nil {
		return r
	}
	switch {
	case s.tx.open:
		return badSequence("nested MAIL command; send RSET first")
	case s.messages >= s.set.MaxMessages:
		return hangUp(reasonSession, 421, mail.Status{4, 7, 0}, "too many messages on this connection; reconnect to send more")
	case len(opts.EnvelopeID) > maxEnvID:
		opts.EnvelopeID = "" // its sender may miss it in a notification; the next server refuses it
	}
	if r := s.secrecy(opts.RequireTLS); r != nil {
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
		if env.From, err = parseSender(path, opts.UTF8, s.set.Hostname); err != nil {
			return refusalOf(err)
		}
	}
	if r := s.admit(&env, opts.Size); r != nil {
		return r
	}
	s.tx.open, s.tx.env, s.tx.size = true, env, opts.Size
	return nil
}

// admit says whether a message may come at all.
func (s *session) admit(env *mail.Envelope, size int64) *refusal {
	if size > int64(s.set.MaxMessage) {
		return refuse(reasonSize, 552, mail.Status{5, 3, 4},
			fmt.Sprintf("message exceeds the size limit of %d octets", int64(s.set.MaxMessage)))
	}
	if err := s.srv.deps.Admit(); err != nil {
		return refusalAtMail(err)
	}
	if err := s.at.rules.mail(s, env); err != nil {
		return refusalOf(err)
	}
	return nil
}

// Rcpt implements smtp.Session (RFC 5321 section 4.1.1.3).
func (s *session) Rcpt(_ string, opts *smtp.RcptOptions) (err error) {
	defer s.caught(&err)
	s.told = nil
	s.tapAddress(true)
	if r := s.rcpt(opts); r != nil {
		return s.say(r)
	}
	s.tx.named++
	return nil
}

func (s *session) rcpt(opts *smtp.RcptOptions) *refusal {
	if r := s.checkGrant(); r != nil {
		return r
	}
	path := string(s.conn.Path())
	to := mail.Recipient{Notify: notifyOf(opts.Notify)}
	if !s.at.receipts && s.tx.who == nil {
		// Whoever forges a sender could have him told of each delivery, by us or by the next
		// server. So strangers are not offered to be (DSN is not in the answer to EHLO), and
		// who asks all the same is told of failures, like one who does not.
		to.Notify &^= mail.NotifySuccess
	}
	var r *refusal
	var err error
	if to.Original, r = originalOf(opts, s.conn.ORCPTType()); r != nil {
		return r
	}
	if to.Address, err = s.recipient(path); err != nil {
		return s.refuseRecipient(refusalOf(err))
	}
	if taken, r := s.ofTest(&to.Address); taken || r != nil {
		return r
	}
	at := s.tx.find(to.Address)
	if at < 0 && len(s.tx.to) >= s.set.MaxRecipients || s.tx.named >= 2*s.set.MaxRecipients {
		// RFC 5321 section 4.5.3.1.10: 452, and the message goes to the others.
		return refuse(reasonRecipients, 452, mail.Status{4, 5, 3}, "too many recipients; send to the rest separately")
	}
	if at >= 0 {
		if r := s.hold(&to); r != nil { // go-smtp remembers each RCPT
			return r
		}
		s.tx.to[at].Notify = unionNotify(s.tx.to[at].Notify, to.Notify)
		return nil
	}
	queue, err := s.at.rules.rcpt(s, to.Address)
	if err == nil {
		err = s.byRulebook(to.Address, queue)
	}
	if err != nil {
		return s.refuseRecipient(refusalOf(err))
	}
	if s.tx.env.From.IsNull() && len(s.tx.to) > 0 && queue != s.tx.queues[0] {
		// Should one of two customers have no room in the end, nobody could be told.
		return refuse(reasonRecipients, 452, mail.Status{4, 5, 3}, "a message without a sender is limited to one customer; send it separately to the others")
	}
	if r := s.hold(&to); r != nil {
		return r
	}
	s.tx.to = append(s.tx.to, to)
	s.tx.queues = append(s.tx.queues, queue)
	s.tap.SetAccount(queue.Login())
	return nil
}

// byRulebook asks the operators' rules about a recipient whom the listener would take.
func (s *session) byRulebook(to mail.Address, queue spool.QueueName) error {
	if s.srv.deps.Rulebook == nil {
		return nil
	}
	err := s.srv.deps.Rulebook(s.srv.looks, rulebook.Mail{FromAccount: s.tx.sender(), From: s.tx.env.From, To: to, Queue: queue, Client: s.client, Helo: s.helo})
	if err == nil {
		return nil
	}
	delete(s.tx.onward, to)
	return passing(err)
}

// sender is the customer who sends the message; empty: a stranger does.
func (t *transaction) sender() mail.Login {
	if t.who == nil {
		return ""
	}
	return t.who.Login
}

const (
	recipientBytes = 160 // of a recipient, besides its words: here and in go-smtp
	freeRecipients = 4   // of a message, which count as part of the connection
)

// hold counts what a recipient costs until the message has ended.
func (s *session) hold(to *mail.Recipient) *refusal {
	if s.tx.named < freeRecipients {
		return nil
	}
	n := int64(recipientBytes + 2*len(to.Address) + len(to.Original))
	if !s.srv.bodies.take(n, int64(s.shared.MaxBodyMemory)) {
		return refuse(reasonMemory, 452, mail.Status{4, 3, 1}, "too many messages in progress; send to the remaining recipients separately")
	}
	s.tx.held += n
	return nil
}

func notifyOf(list []smtp.DSNNotify) (n mail.Notify) {
	for _, word := range list {
		switch word {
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

// originalOf is ORCPT as "type;address", decoded; kind is its type where go-smtp
// does not know it. It is written into notifications, so it must be one line.
func originalOf(opts *smtp.RcptOptions, kind string) (string, *refusal) {
	if opts.OriginalRecipient == "" {
		return "", nil
	}
	control := func(r rune) bool { return r < ' ' || 0x7f <= r && r < 0xa0 }
	if len(kind)+len(opts.OriginalRecipient) > maxORCPT || strings.ContainsFunc(opts.OriginalRecipient, control) {
		return "", syntax(501, 4, "ORCPT must be \"type;address\" in xtext (RFC 3461)")
	}
	if kind == "" {
		kind = strings.ToLower(string(opts.OriginalRecipientType))
	}
	return kind + ";" + opts.OriginalRecipient, nil
}

// recipient reads the address of RCPT. That of the postmaster is the configured one;
// RFC 5321 section 4.5.1 wants it taken without a domain, too.
func (s *session) recipient(path string) (mail.Address, error) {
	if strings.EqualFold(path, "postmaster") {
		path += "@" + s.set.Hostname
	}
	a, err := parseAddress(path, s.tx.env.UTF8)
	if i := strings.IndexFunc(a.Local(), idn.IsInvisible); err == nil && i >= 0 {
		// No mailbox is called so. It would be returned by the next server, in words that nobody understands.
		r, _ := utf8.DecodeRuneInString(a.Local()[i:])
		return "", refuse(reasonSyntax, 553, mail.Status{5, 1, 3}, fmt.Sprintf("the address contains an invisible character (%s), possibly from copy and paste; retype the address", fmt.Sprintf("%U", r)))
	}
	if err != nil || s.set.postmaster == "" || !a.IsOffice() {
		return a, err
	}
	if d, err := s.srv.deps.Directory.Lookup(a); err == nil && s.isForPostmaster(a, d) {
		return s.set.postmaster, nil
	}
	return a, nil
}

func (s *session) isPostmaster(a mail.Address) bool {
	return strings.EqualFold(string(a), "postmaster@"+s.set.Hostname)
}

// refuseRecipient ends the connection at last. One who is to be named again with fewer others is no
// mistake of the client's, nor is one whom a rule puts off: were it cut off for him, the message would never get to anybody.
func (s *session) refuseRecipient(r *refusal) *refusal {
	if r.hangUp || r.reason == reasonSyntax || r.Status == (mail.Status{4, 5, 3}) || r.reason == rulebook.RejectReason && r.Temporary() {
		return r
	}
	s.refused++
	if s.refused > s.set.MaxRefused {
		return hangUp(reasonErrors, 421, mail.Status{4, 7, 0}, "too many rejected recipients; closing the connection")
	}
	return r
}

// find is the index of a recipient, or -1.
func (t *transaction) find(a mail.Address) int {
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
	ask := func(n mail.Notify) mail.Notify {
		if n == 0 {
			return mail.NotifyFailure | mail.NotifyDelay
		}
		return n
	}
	if a == b {
		return a
	}
	u := ask(a) | ask(b)
	if u != mail.NotifyNever {
		u &^= mail.NotifyNever
	}
	return u
}

// targets groups the recipients by queue, queues in the order in which they were
// first named. The slices are the caller's to keep.
func (t *transaction) targets() []spool.Target {
	to := append(make([]mail.Recipient, 0, len(t.to)), t.to...)
	one := true
	for _, q := range t.queues {
		one = one && q == t.queues[0]
	}
	if one {
		return []spool.Target{{Queue: t.queues[0], To: to}}
	}
	var out []spool.Target
	at := map[spool.QueueName]int{}
	for i, q := range t.queues {
		n, ok := at[q]
		if !ok {
			n = len(out)
			at[q] = n
			out = append(out, spool.Target{Queue: q})
		}
		out[n].To = append(out[n].To, to[i])
	}
	return out
}
