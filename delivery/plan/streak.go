package plan

import (
	"cmp"

	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file counts what a customer's server has refused since it last accepted mail, across attempts.

// countStreak counts a transaction.
func (a *Attempt) countStreak(t *transaction) {
	h, s := &a.health, &a.health.streak
	isDelivered := t.has((*outcome).isSent)
	switch {
	case !a.Policy.HasUsers:
		return
	case isDelivered:
		s.Deferrals = 0
	case t.isDeferral:
		s.Deferrals++
	}
	if t.conn.IsFallback {
		return
	}
	if t.has(func(o *outcome) bool { return o.isSent() && !a.provesNothing(o.To) }) {
		*s, h.last, h.disputable = spool.RefusalStreak{}, nil, 0
	}
	if isDelivered {
		return
	}
	furthest := t.furthest()
	a.countRefusal(furthest)
	if !WasTried(*furthest.earlier) && t.job.Msg.ID != h.lastID { // junk that a working server has refused before does not count
		h.lastID = t.job.Msg.ID
		s.Messages++
		if furthest.isDisputable() {
			h.disputable++
		}
	}
}

func (a *Attempt) countRefusal(o *outcome) {
	s := &a.health.streak
	a.health.last = o
	s.Since = cmp.Or(s.Since, a.now)
	s.BeforeRcptSince = cmp.Or(s.BeforeRcptSince, a.now)
	if o.Stage >= replyclass.Rcpt {
		s.BeforeRcptSince = 0
	}
}

// isDisputable reports whether an accepted probe shows that a refusal was only about its own mail. A probe has the null
// sender and no data, so it passes a broken check of either.
func (o *outcome) isDisputable() bool {
	if !o.Permanent() {
		return o.Stage <= replyclass.Rcpt
	}
	return o.Stage == replyclass.Rcpt && o.Class != replyclass.Message && !o.Mentions(replyclass.Sender)
}

// disputeStreak takes the refusals from the streak that an accepted probe explains.
func (a *Attempt) disputeStreak() {
	h, s := &a.health, &a.health.streak
	s.BeforeRcptSince = 0
	s.Messages -= h.disputable
	h.disputable = 0
	isFalseAlert := s.Messages >= alertMessages && h.last != nil && h.last.isDisputable()
	if isFalseAlert || s.Messages == 0 {
		*s = spool.RefusalStreak{Deferrals: s.Deferrals}
	}
}

// streakAlert returns the last refusal if the server has refused enough to raise the alert, or else nil. Deferrals must have
// lasted for a retry interval, which greylisting and most rate limits do not.
func (a *Attempt) streakAlert() *outcome {
	last, s, interval := a.health.last, &a.health.streak, a.Settings.Retry
	if last == nil {
		return nil
	}
	isLasting := last.Permanent() || a.hasPassed(s.Since.Add(interval), a.now)
	refusesMessages := s.Messages >= alertMessages && isLasting
	refusesSessions := s.BeforeRcptSince != 0 && a.hasPassed(s.BeforeRcptSince.Add(alertIntervals*interval), a.now)
	if refusesMessages || refusesSessions {
		return last
	}
	return nil
}
