package diagnose

import (
	"fmt"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// remedies say what to do about a server that takes nothing, by what it says that about.
var remedies = map[replyclass.Class]string{
	replyclass.AuthRequired: "the customer's server must accept mail for its own domains without authentication (Exchange: \"Anonymous users\" on the receive connector)",
	replyclass.TLSRequired:  "the customer's server requires TLS, but its STARTTLS is missing or broken; the customer must fix TLS or stop requiring it",
	replyclass.HeloName:     "the customer's server rejects this server's HELO name; ask the customer to exempt it from HELO checks, or correct node.hostname",
	replyclass.SourceIP:     "the customer must allowlist our source IPs (bsmtpd delivery sources)",
	replyclass.RelayDenied: "the server does not treat the domain as local; " +
		"correct the route if it points to the wrong server (bsmtpd account route LOGIN HOST), or ask the customer to add the domain",
	replyclass.Recipient:  "the server reports every queued recipient as unknown; either the customer must create the users, or the route points to the wrong server",
	replyclass.SenderAuth: "the customer must exempt this server from SPF and DMARC checks, because it relays mail from other senders",
	replyclass.System:     "the customer must fix the problem reported in the server's reply",
	replyclass.AllMail:    "check that the route points to the right server; if it does, the customer must find out why the server refuses all mail",
}

// server says whether the customer's server takes mail at all. That stays true while he is
// offline.
func (e *explaining) server() wire.Check {
	t := e.trouble
	if t == nil && e.partly() {
		return endpoint.NewCheck("server", wire.Bad, e.remedy(replyclass.RelayDenied, e.left.reply)+"; the mail stays queued in the meantime", "the customer's server does not accept mail for %s (queued for %s): %s",
			e.left.domain, e.lasting(e.left.since), e.left.reply)
	}
	if t == nil && e.left.unknown.Address != "" {
		return endpoint.NewCheck("server", wire.Warn, "if the address should exist, the customer must add it to the server before that time; otherwise the mail bounces", "%s", e.unknownUser())
	}
	if t == nil {
		return endpoint.NewCheck("server", wire.OK, "", "no sign that the customer's server is refusing all mail")
	}
	advice := e.remedy(replyclass.Class(t.Rejection.Category), t.Rejection.Reply)
	if t.Since < e.acct.Changed {
		return endpoint.NewCheck("server", wire.Warn, "retry to see whether the change helped: bsmtpd queue retry --account "+string(e.acct.Login),
			"the customer's server refused all mail before the account was last changed: %s", t.Rejection.Reply)
	}
	found := fmt.Sprintf("for the last %s, server %s has refused all mail: %s", e.lasting(t.Since), t.Rejection.Remote, t.Rejection.Reply)
	if d := e.foreign(); d != "" {
		found += fmt.Sprintf("; it does not accept mail for %s", d)
	}
	if e.left.unknown.Address != "" {
		found += "; " + e.unknownUser()
	}
	return endpoint.NewCheck("server", wire.Bad, advice+"; the mail stays queued in the meantime", "%s", found)
}

// unknownUser describes the oldest recipient that is deferred as an unknown user. The stored reply
// includes the reason and the deadline.
func (e *explaining) unknownUser() string {
	return fmt.Sprintf("the server reports %s as an unknown user: %s", e.left.unknown.Address, e.left.unknown.LastReply)
}

// remedy is what to do about a refusal.
func (e *explaining) remedy(about replyclass.Class, r mail.Reply) string {
	return strings.ReplaceAll(remedies[replyclass.RefineClass(about, r)], "LOGIN", string(e.acct.Login))
}

// partly reports a server that takes mail, and none for one of his domains.
func (e *explaining) partly() bool {
	return e.trouble == nil && e.moved == nil && e.left.domain != "" && e.queue.LastAttempt > e.acct.Changed
}

// maxLeftover bounds the waiting messages that are looked at for what was said of them.
const maxLeftover = 100

// leftover is what his server has said of the oldest mail that waits.
type leftover struct {
	refused   bool        // it has answered for some of it, and not taken that
	permanent bool        // it will not take it either, and yet it is kept
	domain    mail.Domain // that it does not take for one of its own,
	since     mail.Time   // the oldest mail for that
	reply     mail.Reply

	unknown spool.Recipient // the first recipient that is deferred as an unknown user
}

func (e *explaining) readLeftover() {
	var err error // what is damaged is told by lists of messages
	n := 0
	for m := range e.h.Node.Spool().Messages(spool.AccountQueue(e.acct.Login), 0, &err) {
		for _, to := range m.To {
			if to.LastReply.Code == 0 {
				continue
			}
			e.left.refused, e.left.permanent = true, e.left.permanent || to.LastReply.Permanent()
			if e.left.unknown.Address == "" && to.UnknownSince != 0 && to.LastReply.Permanent() {
				e.left.unknown = to
			}
			if e.left.domain == "" && replyclass.IsRelayDenied(to.LastReply) {
				e.left.domain, e.left.since, e.left.reply = to.Address.Domain(), m.Arrived, to.LastReply
			}
		}
		if n++; n == maxLeftover {
			return
		}
	}
}

// foreign is the domain that his server does not take for one of its own; empty: it says no such thing.
func (e *explaining) foreign() mail.Domain {
	switch {
	case e.partly():
		return e.left.domain
	case e.trouble == nil || !replyclass.IsRelayDenied(e.trouble.Rejection.Reply):
		return ""
	case e.left.domain == "" && len(e.out.Domains) > 0:
		return e.out.Domains[0].Domain
	}
	return e.left.domain
}

// maxReturned bounds how many returned messages are counted.
const maxReturned = 10_000

// returned counts what went back to its senders and can still be brought back.
func (e *explaining) returned() (wire.Check, error) {
	var err error
	n, last := 0, spool.TrashEntry{}
	letters, lastLetter := 0, spool.TrashEntry{}
	for r := range e.h.Node.Spool().QueueTrash(spool.AccountQueue(e.acct.Login), 0, &err) {
		if len(r.Bounced) == 0 || queues.IsFromFormerAccount(e.acct, &r) {
			continue
		}
		if r.Message.From.IsNull() { // nobody is told of these, nor would anybody notice
			if letters++; r.At >= lastLetter.At {
				lastLetter = r
			}
			continue
		}
		if n++; r.At >= last.At {
			last = r
		}
		if n == maxReturned {
			break
		}
	}
	switch {
	case err != nil && mail.KindOf(err) != mail.Broken:
		return wire.Check{}, err
	case n == 0 && letters > 0:
		return endpoint.NewCheck("returned", wire.Warn, "these may include quarantine digests; ask the customer to allow this server's notifications in their spam filter",
			"the customer's server rejected %s with a null sender in the last %s, most recently %s: %s", endpoint.Plural(letters, "message"), ago(e.set.TrashRetention), e.since(lastLetter.At), lastLetter.Reason), nil
	case n == 0:
		return endpoint.NewCheck("returned", wire.OK, "", "no mail for the customer's server has bounced recently"), nil
	}
	e.back, e.backUntil = n, last.Until
	count := endpoint.Plural(n, "message")
	if n == maxReturned {
		count = fmt.Sprintf("at least %d messages", n)
	}
	return endpoint.NewCheck("returned", wire.Warn, fmt.Sprintf("if this was unintended, fix the route or the server, then requeue the mail before %s: bsmtpd queue requeue --account %s --state returned", last.Until.Std().UTC().Format("2006-01-02 15:04 UTC"), e.acct.Login),
		"%s bounced in the last %s, most recently %s: %s", count, ago(e.set.TrashRetention), e.since(last.At), last.Reason), nil
}
