package smtpd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Values of the "reason" label of smtpd_refused_total. strict.Cause defines further values.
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
	reasonAuth        = "sign_in"
	reasonNoMail      = "nothing_to_collect"
)

// causeByReason has the causes that a reason implies. Any other rejection has policy.CauseOther, unless it names its cause.
var causeByReason = map[string]policy.Cause{
	reasonHeader:      policy.CauseTooLarge,
	reasonLoop:        policy.CauseLoop,
	reasonSize:        policy.CauseTooLarge,
	reasonInactive:    policy.CauseDisabled,
	reasonMailbox:     policy.CauseUnknownUser,
	reasonQuota:       policy.CauseOverQuota,
	reasonMemory:      policy.CauseTempFailure,
	reasonLowSpace:    policy.CauseTempFailure,
	reasonUnavailable: policy.CauseTempFailure,
	reasonInternal:    policy.CauseTempFailure,
}

// rejection is a negative reply and the reason under which it is counted.
type rejection struct {
	mail.Reply
	reason string
	detail string        // logged, but not sent to the client
	cause  history.Cause // for the history
	hangUp bool          // close the connection after the reply

	inHistory  bool // the enqueue command has already recorded it in the history
	isUndoable bool // see deferUndoable
}

var _ error = (*rejection)(nil)

func (r *rejection) Error() string { return r.String() }

func reject(reason string, code int, status mail.Status, text string) *rejection {
	r := &rejection{Code: code, Status: status, Text: text, reason: reason}
	return r.withCause(causeByReason[reason])
}

// withCause sets the cause that the history records. An empty cause stands for policy.CauseOther.
func (r *rejection) withCause(cause policy.Cause) *rejection {
	r.cause = cmp.Or(cause, policy.CauseOther).Record()
	return r
}

// faultCause returns the cause of a rejection by the protocol layer.
func faultCause(f *strict.Fault) policy.Cause {
	switch f.Cause {
	case strict.CauseSize:
		return policy.CauseTooLarge
	case strict.CauseStopping, strict.CauseEvicted:
		return policy.CauseTempFailure
	}
	return policy.CauseOther
}

// withDetail adds an explanation that is logged but not sent to the client.
func (r *rejection) withDetail(format string, args ...any) *rejection {
	r.detail = fmt.Sprintf(format, args...)
	return r
}

// rejectAndClose returns a rejection that also closes the connection.
func rejectAndClose(reason string, code int, status mail.Status, text string) *rejection {
	r := reject(reason, code, status, text)
	r.hangUp = true
	return r
}

func syntaxError(code int, detail uint8, text string) *rejection {
	return reject(reasonSyntax, code, mail.Status{5, 5, detail}, text)
}

// badSequence returns the 503 reply for a command that is out of order (RFC 5321 section 4.1.4).
func badSequence(text string) *rejection {
	return reject(reasonSequence, 503, mail.Status{5, 5, 1}, text)
}

// toRejection is the central conversion from errors to SMTP replies. For internal errors, the reply reveals only
// the kind of failure.
func toRejection(err error) *rejection {
	var r *rejection
	if errors.As(err, &r) {
		return r
	}
	if policyErr, ok := errors.AsType[*policy.Rejection](err); ok {
		r := reject(cmp.Or(policyErr.Reason, reasonFilter), policyErr.Code, policyErr.Status, policyErr.Text).withCause(policyErr.Cause)
		r.cause.Callout = policyErr.Callout
		r.detail, r.hangUp = policyErr.Detail, policyErr.Code == 421
		return r
	}
	var e *mail.Error
	if !errors.As(err, &e) {
		e = &mail.Error{Kind: mail.Other, Err: err}
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
			e.Kind = mail.Unavailable
		}
	}
	if moving := new(directory.MovingError); errors.As(err, &moving) { // the login is not for other senders to see
		return reject(reasonUnavailable, 451, mail.Status{4, 2, 1}, (&directory.MovingError{Moved: moving.Moved}).Error()).withDetail("%v", moving)
	}
	r = rejectionForKind(e)
	if e.Status != (mail.Status{}) && int(e.Status[0]) == r.Code/100 {
		r.Status = e.Status
	}
	return r
}

func rejectionForKind(e *mail.Error) *rejection {
	text := e.Kind.String()
	if e.Err != nil {
		text = e.Err.Error()
	}
	switch e.Kind {
	case mail.LowSpace:
		return reject(reasonLowSpace, 452, mail.Status{4, 3, 1}, text)
	case mail.OverQuota:
		return reject(reasonQuota, 552, mail.Status{5, 2, 2}, text)
	case mail.NotFound:
		return reject(reasonMailbox, 550, mail.Status{5, 1, 1}, text)
	case mail.Invalid:
		return reject(reasonInternal, 554, mail.Status{5, 6, 0}, text).withCause(policy.CauseOther)
	case mail.Denied:
		return reject(reasonRelay, 554, mail.Status{5, 7, 1}, text).withCause(policy.CauseNotAllowed)
	case mail.Limit:
		return reject(reasonUnavailable, 451, mail.Status{4, 3, 2}, text)
	case mail.Unavailable:
		return reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, "the message could not be stored in time; try again later")
	}
	return reject(reasonInternal, 451, mail.Status{4, 3, 0}, "internal server error; try again later")
}

// asTemporary ensures that an error from the filter or spool causes a 4xx reply, unless it is an explicit
// rejection. Mail must not be rejected permanently because one component of this server refuses the output of
// another.
func asTemporary(err error) error {
	if err == nil {
		return nil
	}
	var r *rejection
	var policyErr *policy.Rejection
	if errors.As(err, &r) || errors.As(err, &policyErr) || toRejection(err).Code < 500 {
		return err
	}
	return &mail.Error{Kind: mail.Other, Err: err}
}

// admitRejection converts an error from Deps.Admit to a reply. A node that is unavailable closes the session with
// 421 (RFC 5321 section 3.8).
func admitRejection(err error) *rejection {
	r := toRejection(err)
	if mail.KindOf(err) != mail.Unavailable {
		return r
	}
	return rejectAndClose(reasonUnavailable, 421, mail.Status{4, 3, 2}, "cannot receive mail now: "+causeText(err))
}

func causeText(err error) string {
	var e *mail.Error
	if errors.As(err, &e) && e.Err != nil {
		return e.Err.Error()
	}
	return err.Error()
}

// rejectionForTargets returns the reply for a message that no target queue accepted.
func (s *Server) rejectionForTargets(m *spool.Enqueue, result spool.EnqueueResult) *rejection {
	if r := quarantineDeferral(m, result); r != nil {
		return r
	}
	for i, t := range result.Targets {
		if t.Refusal == spool.OverQuota && i < len(m.Targets) {
			t.Defers = result.AllDefer() // one reply covers all recipients
			return s.overQuota("", m.Targets[i].Queue.Login(), m.Size, t)
		}
	}
	for i, t := range result.Targets {
		if t.Refusal == spool.NoAccount && i < len(m.Targets) { // removed since RCPT, which decides about the retry
			return deferUndoable("", reasonInactive).withDetail("the account of %s no longer exists", m.Targets[i].Queue)
		}
	}
	return reject(reasonInternal, 451, mail.Status{4, 3, 0}, "internal server error; try again later")
}

// quarantineDeferral returns a temporary reply if a recipient's quarantine could accept the message later, or else nil.
// Quarantined mail may be legitimate, and one large uninspected message can fill a quarantine.
func quarantineDeferral(m *spool.Enqueue, result spool.EnqueueResult) *rejection {
	i := result.WaitingQuarantine(m)
	if i < 0 {
		return nil
	}
	detail := "has space, but another recipient's account is full or no longer exists"
	if t := result.Targets[i]; t.Refusal == spool.OverQuota {
		detail = fmt.Sprintf("has no space for %s: %s of %s used", mail.Size(m.Size), mail.Size(t.Usage), mail.Size(t.Quota))
	}
	return reject(reasonQuota, 452, mail.Status{4, 2, 2}, "mailbox full; try again later").
		withDetail("the quarantine of account %s %s", m.Targets[i].Queue.Login(), detail)
}

// overQuota returns the reply for an account that has no space for a message. addr is the recipient, or empty after
// DATA. Replies reveal only that a mailbox is full and what fills it, or that it is unavailable. The login, the
// sizes and the reason appear only in the log and in "bsmtpd account explain".
func (s *Server) overQuota(addr mail.Address, login mail.Login, size int64, full spool.TargetResult) *rejection {
	if size > full.Quota && !full.Defers { // freeing space would not help, and no other recipient needs a retry
		return reject(reasonQuota, 552, mail.Status{5, 2, 3}, withAddress(addr, "message is larger than the entire mailbox quota")).
			withCause(policy.CauseTooLarge).
			withDetail("account %s has a quota of %s, and the message size is %s", login, mail.Size(full.Quota), mail.Size(size))
	}
	var breakdown spool.UsageBreakdown
	breakdownText := ""
	if s.deps.UsageBreakdown != nil {
		var err error
		if breakdown, err = s.deps.UsageBreakdown(login); err == nil { // the breakdown is optional
			breakdownText = fmt.Sprintf(", %s in the queue and %s in the mailbox", mail.Size(breakdown.Queue), mail.Size(breakdown.Mailbox))
		}
	}
	r := reject(reasonQuota, 552, mail.Status{5, 2, 2}, withAddress(addr, breakdown.Annotate("mailbox full")))
	if full.Defers {
		r = reject(reasonQuota, 452, mail.Status{4, 2, 2}, withAddress(addr, breakdown.Annotate("mailbox full")+"; try again later"))
	}
	needed := "another message" // at RCPT, the size is known only from the SIZE parameter
	if size > 0 {
		needed = mail.Size(size).String()
	}
	return r.withDetail("account %s has no space for %s: %s of %s used%s", login, needed, mail.Size(full.Usage), mail.Size(full.Quota), breakdownText)
}

func noMailbox(addr mail.Address) *rejection {
	return reject(reasonMailbox, 550, mail.Status{5, 1, 1}, withAddress(addr, "no such mailbox"))
}

func mailboxUnavailable(addr mail.Address) *rejection {
	return reject(reasonInactive, 550, mail.Status{5, 2, 1}, withAddress(addr, "mailbox unavailable"))
}

// deferUndoable returns the reply for a recipient whose account was disabled, or whose domain was removed, recently.
func deferUndoable(addr mail.Address, reason string) *rejection {
	r := reject(reason, 450, mail.Status{4, 2, 1}, withAddress(addr, "mailbox unavailable; try again later"))
	r.isUndoable = true
	return r
}

func withAddress(addr mail.Address, text string) string {
	if addr == "" {
		return text
	}
	return fmt.Sprintf("<%s>: %s", addr, text)
}

// withoutAddress reverses withAddress.
func withoutAddress(text string) string { //textmatch: layout
	if _, rest, ok := strings.Cut(text, ">: "); ok && text[0] == '<' {
		return rest
	}
	return text
}

const maxReplyText = 480 // a reply line is limited to 512 octets (RFC 5321 section 4.5.3.1.5)
