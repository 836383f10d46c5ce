package smtpd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Reasons of refusal, the values of a metric's label. strict.Cause has more.
const (
	reasonSyntax      = "syntax"
	reasonSequence    = "sequence"
	reasonHeader      = "header"
	reasonLoop        = "loop"
	reasonSize        = "size"
	reasonRelay       = "relay"
	reasonInactive    = "inactive"
	reasonMailbox     = "no_mailbox"
	reasonQuota       = "quota"
	reasonRecipients  = "recipients"
	reasonErrors      = "errors"
	reasonSession     = "session_limit"
	reasonMemory      = "memory"
	reasonLowSpace    = "low_space"
	reasonUnavailable = "unavailable"
	reasonBusy        = "busy"
	reasonInternal    = "internal"
	reasonFilter      = "filter"
	reasonLimit       = "relay_limit"
	reasonSignIn      = "sign_in"
	reasonNothing     = "nothing_to_collect"
)

// refusal is a negative reply and the reason under which it is counted.
type refusal struct {
	mail.Reply
	reason string
	why    string // for the log: what is no stranger's business
	hangUp bool   // close the connection after the reply

	inHistory bool // the command that was to store the message has written it down
}

var _ error = (*refusal)(nil)

func (r *refusal) Error() string { return r.String() }

func refuse(reason string, code int, status mail.Status, text string) *refusal {
	return &refusal{Reply: mail.Reply{Code: code, Status: status, Text: text}, reason: reason}
}

// because adds what only the log tells.
func (r *refusal) because(format string, args ...any) *refusal {
	r.why = fmt.Sprintf(format, args...)
	return r
}

// hangUp is a refusal after which the connection is closed.
func hangUp(reason string, code int, status mail.Status, text string) *refusal {
	r := refuse(reason, code, status, text)
	r.hangUp = true
	return r
}

func syntax(code int, detail uint8, text string) *refusal {
	return refuse(reasonSyntax, code, mail.Status{5, 5, detail}, text)
}

// badSequence is for commands out of order (RFC 5321 section 4.1.4).
func badSequence(text string) *refusal {
	return refuse(reasonSequence, 503, mail.Status{5, 5, 1}, text)
}

// refusalOf is the one place that turns errors into replies. What went wrong
// inside the server is not told to the client beyond its kind.
func refusalOf(err error) *refusal {
	var r *refusal
	if errors.As(err, &r) {
		return r
	}
	var kept *policy.Rejection
	if errors.As(err, &kept) {
		r := refuse(cmp.Or(kept.Reason, reasonFilter), kept.Code, kept.Status, kept.Text)
		r.why, r.hangUp = kept.Detail, kept.Code == 421
		return r
	}
	var e *mail.Error
	if !errors.As(err, &e) {
		e = &mail.Error{Kind: mail.Other, Err: err}
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
			e.Kind = mail.Unavailable
		}
	}
	r = refusalOfKind(e)
	if e.Status != (mail.Status{}) && int(e.Status[0]) == r.Code/100 {
		r.Status = e.Status
	}
	return r
}

func refusalOfKind(e *mail.Error) *refusal {
	text := e.Kind.String()
	if e.Err != nil {
		text = e.Err.Error()
	}
	switch e.Kind {
	case mail.LowSpace:
		return refuse(reasonLowSpace, 452, mail.Status{4, 3, 1}, text)
	case mail.OverQuota:
		return refuse(reasonQuota, 552, mail.Status{5, 2, 2}, text)
	case mail.NotFound:
		return refuse(reasonMailbox, 550, mail.Status{5, 1, 1}, text)
	case mail.Invalid:
		return refuse(reasonInternal, 554, mail.Status{5, 6, 0}, text)
	case mail.Denied:
		return refuse(reasonRelay, 554, mail.Status{5, 7, 1}, text)
	case mail.Limit:
		return refuse(reasonUnavailable, 451, mail.Status{4, 3, 2}, text)
	case mail.Unavailable:
		return refuse(reasonUnavailable, 451, mail.Status{4, 3, 0}, "the message could not be stored in time; try again later")
	}
	return refuse(reasonInternal, 451, mail.Status{4, 3, 0}, "internal server error; try again later")
}

// passing is for what the filter or the spool says where it decides nothing: a fault of ours. No
// mail is refused for good because one part of this server does not take what another has made.
func passing(err error) error {
	var r *refusal
	var kept *policy.Rejection
	if err == nil || errors.As(err, &r) || errors.As(err, &kept) || refusalOf(err).Code < 500 {
		return err
	}
	return &mail.Error{Kind: mail.Other, Err: err}
}

// refusalAtMail is for what the node says before it takes any mail: a node that
// cannot take mail at all ends the session (RFC 5321 section 3.8).
func refusalAtMail(err error) *refusal {
	r := refusalOf(err)
	if mail.KindOf(err) != mail.Unavailable {
		return r
	}
	return hangUp(reasonUnavailable, 421, mail.Status{4, 3, 2}, "cannot receive mail now: "+causeText(err))
}

func causeText(err error) string {
	var e *mail.Error
	if errors.As(err, &e) && e.Err != nil {
		return e.Err.Error()
	}
	return err.Error()
}

// refusalOfTargets is for a message of which no part was queued.
func (s *Server) refusalOfTargets(m *spool.Enqueue, got spool.EnqueueResult) *refusal {
	if r := quarantineDeferral(m, got); r != nil {
		return r
	}
	for i, t := range got.Targets {
		if t.Refusal == spool.OverQuota && i < len(m.Targets) {
			return s.full("", m.Targets[i].Queue.Login(), m.Size, t.Usage, t.Quota)
		}
	}
	for i, t := range got.Targets {
		if t.Refusal == spool.NoAccount && i < len(m.Targets) {
			return unavailable("").because("the account of %s no longer exists", m.Targets[i].Queue)
		}
	}
	return refuse(reasonInternal, 451, mail.Status{4, 3, 0}, "internal server error; try again later")
}

// quarantineDeferral returns a temporary reply if a recipient's quarantine could accept the message later, or else nil.
// Quarantined mail may be legitimate, and one large uninspected message can fill a quarantine.
func quarantineDeferral(m *spool.Enqueue, got spool.EnqueueResult) *refusal {
	for i, t := range got.Targets[:min(len(got.Targets), len(m.Targets))] {
		queue := m.Targets[i].Queue
		var why string
		switch {
		case t.Refusal == spool.OtherTargetRefused:
			why = "has space, but another recipient's account is full or no longer exists"
		case t.Refusal == spool.OverQuota && queue.IsQuarantine() && m.Size <= t.Quota:
			why = fmt.Sprintf("has no space for %s: %s of %s used", mail.Size(m.Size), mail.Size(t.Usage), mail.Size(t.Quota))
		default:
			continue
		}
		return refuse(reasonQuota, 452, mail.Status{4, 2, 2}, "mailbox full; try again later").
			because("the quarantine of account %s %s", queue.Login(), why)
	}
	return nil
}

// What strangers hear of an account is that its mailbox is full, and of what, or unavailable. Whose
// account it is, how much it holds and why it takes no mail are for the log, and for
// "bsmtpd account explain". who is the address, if one was asked for.

func (s *Server) full(who mail.Address, login mail.Login, size, usage, quota int64) *refusal {
	if size > quota { // to wait until there is room would help nobody
		return refuse(reasonQuota, 552, mail.Status{5, 2, 3}, named(who, "message is larger than the entire mailbox quota")).
			because("account %s has a quota of %s, and the message size is %s", login, mail.Size(quota), mail.Size(size))
	}
	var of spool.UsageBreakdown
	shares := ""
	if s.deps.Filling != nil {
		var err error
		if of, err = s.deps.Filling(login); err == nil { // else it is full all the same
			shares = fmt.Sprintf(", %s in the queue and %s in the mailbox", mail.Size(of.Queue), mail.Size(of.Mailbox))
		}
	}
	return refuse(reasonQuota, 552, mail.Status{5, 2, 2}, named(who, of.Annotate("mailbox full"))).
		because("account %s has no space for %s: %s of %s used%s", login, mail.Size(size), mail.Size(usage), mail.Size(quota), shares)
}

func noMailbox(who mail.Address) *refusal {
	return refuse(reasonMailbox, 550, mail.Status{5, 1, 1}, named(who, "no such mailbox"))
}

func unavailable(who mail.Address) *refusal {
	return refuse(reasonInactive, 550, mail.Status{5, 2, 1}, named(who, "mailbox unavailable"))
}

func named(who mail.Address, text string) string {
	if who == "" {
		return text
	}
	return fmt.Sprintf("<%s>: %s", who, text)
}

const maxReplyText = 480 // of the 512 octets of a reply line (RFC 5321 section 4.5.3.1.5)
