package session

import (
	"cmp"
	"math"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	maxPostponed  = 200_000 // further such messages wait for a later attempt
	postponeAfter = 2       // failures after which a message that breaks connections is sent last
)

// mailOrder holds the messages that a feeder sends after the others, which go in order of arrival. An attempt may stop
// early, and servers slow down or disconnect after a few errors, so mail that has failed must not block the rest.
type mailOrder struct {
	postponed     []postponedMessage
	isSorted      bool
	deferredUsers map[mail.Address]bool // recipients with an earlier deferral of spool.ScopeRecipient
}

// postponedMessage is sent in the order of triedAt, so untried mail comes first and deferred mail takes turns.
type postponedMessage struct {
	messageRef
	triedAt mail.Time
}

// messageRef identifies some recipients of a message that is not kept in memory.
type messageRef struct {
	id      mail.ID
	to      []mail.Address
	size    int64
	isBlank bool // one of the recipients has no stored reply
}

func refTo(m *spool.Message, to []spool.Recipient) messageRef {
	ref := messageRef{id: m.ID, size: m.Size}
	for _, r := range to {
		ref.to = append(ref.to, r.Address)
		ref.isBlank = ref.isBlank || r.LastReply == mail.Reply{}
	}
	return ref
}

// selectRecipients returns the recipients of m to emit now. It skips recipients that are not due, and postpones others.
func (f *feeder) selectRecipients(m *spool.Message, to []spool.Recipient) []spool.Recipient {
	o := &f.order
	now := f.a.deps.Now()
	first := to[:0]
	var rest []spool.Recipient
	for _, r := range to {
		if r.Deferral.Scope == spool.ScopeRecipient && len(o.deferredUsers) < maxEvidence {
			o.deferredUsers[r.Address] = true
		}
		switch {
		case !f.a.isDue(m, &r, now):
			f.a.results.recordWaiting(regularRetry(m, &r.Deferral), r.Deferral.EarlyAt)
		case wasTried(r) || o.deferredUsers[r.Address]:
			rest = append(rest, r)
		default:
			first = append(first, r)
		}
	}
	switch triedAt, goesLast := f.rank(m, rest); {
	case !goesLast:
		return append(first, rest...)
	case len(o.postponed) == maxPostponed:
		f.a.status.recordRetryAt(0)
	default:
		o.postponed = append(o.postponed, postponedMessage{refTo(m, rest), triedAt})
		o.isSorted = false
	}
	return first
}

// rank reports whether m is postponed for recipients that were tried or are in deferredUsers, and with which triedAt.
func (f *feeder) rank(m *spool.Message, to []spool.Recipient) (triedAt mail.Time, goesLast bool) {
	allUnknown := len(to) > 0
	for _, r := range to {
		isRejected := r.LastReply.Permanent()
		allUnknown = allUnknown && isRejected && r.UnknownSince != 0
		triedAt = max(triedAt, r.Deferral.At)
		switch {
		case !wasTried(r):
			return 0, true
		case r.LastReply.Temporary() && r.Deferral.Scope != spool.ScopeNone, r.Deferral.Interruptions >= postponeAfter,
			isRejected && f.a.state.LastOutcome == spool.OutcomeLost && m.Attempts >= postponeAfter:
			goesLast = true
		}
	}
	if allUnknown {
		return math.MaxInt64, true
	}
	return triedAt, goesLast
}

// emitPostponed emits the postponed messages until there is new mail. It returns false if the attempt must end.
func (f *feeder) emitPostponed() bool {
	o := &f.order
	if !o.isSorted {
		slices.SortFunc(o.postponed, func(a, b postponedMessage) int {
			return cmp.Or(cmp.Compare(a.triedAt, b.triedAt), cmp.Compare(a.id, b.id))
		})
		o.isSorted = true
	}
	for len(o.postponed) > 0 {
		m, to, ok := f.reread(o.postponed[0].messageRef)
		if !ok || f.mustEnd() || !f.emitMessage(&m, to) {
			return false
		}
		o.postponed = o.postponed[1:]
		if len(o.postponed) > 0 && f.hasNewMail() {
			break
		}
	}
	return true
}

// abandonPostponed leaves the remaining postponed messages to the next attempt.
func (f *feeder) abandonPostponed() {
	for _, m := range f.order.postponed {
		f.a.status.recordUnanswered(m.id)
	}
}

// reread returns a message and ref's recipients, or none if there is nothing to do. ok is false after a read error.
func (f *feeder) reread(ref messageRef) (m spool.Message, to []spool.Recipient, ok bool) {
	a := f.a
	isTried := func(to mail.Address) bool {
		_, skips := a.scopes.skips(to, ref.size)
		return !skips
	}
	if !ref.isBlank && !slices.ContainsFunc(ref.to, isTried) {
		return m, nil, true
	}
	var err error
	for m = range a.deps.State.Messages(a.queue, ref.id-1, &err) {
		break
	}
	if err = a.faults.ignoreDamaged(err); err != nil {
		a.recordReadError(err)
		return m, nil, false
	}
	if m.ID != ref.id || f.skipsStopped(&m) {
		return m, nil, true
	}
	fillDeferrals(&m)
	return m, slices.DeleteFunc(slices.Clone(m.To), func(r spool.Recipient) bool { return !slices.Contains(ref.to, r.Address) }), true
}
