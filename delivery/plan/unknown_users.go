package plan

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// ProbeAfterUnknown is how many copies for unknown users wait for other mail before a probe goes ahead of that.
	ProbeAfterUnknown = 100
	// maxUnknown is how many may wait. Further ones are deferred.
	maxUnknown = 1000
)

// unknownUsers holds what "no such user" means for the rest of an attempt.
type unknownUsers struct {
	answers  memo[mail.Address, *answer]
	waiting  []*outcome // they bounce if the server accepts another user of their domain
	decided  []*outcome // those with a final result, which is not yet recorded
	suspects []*outcome // bounced mail whose address a probe can mark in the recipient cache
}

// answer is the latest "no such user" for an address.
type answer struct {
	*outcome
	isRepeated bool // the attempt has asked twice
	isForAll   bool // two senders have got it, so it does not concern the sender
}

func (o *outcome) namesUnknownUser() bool {
	return o.Stage == replyclass.Rcpt && o.IsAboutUser() && o.IsUnknownUser()
}

// recordAnswer keeps a rejection if the address's other messages can share it.
func (u *unknownUsers) recordAnswer(o *outcome) {
	if !o.namesUnknownUser() {
		return
	}
	next := &answer{outcome: o}
	if last := u.answers[o.To]; last != nil && last.server.Addr == o.server.Addr {
		next.isRepeated = true
		next.isForAll = last.isForAll || last.job.Msg.From != o.job.Msg.From
	}
	u.answers.put(o.To, next)
}

// await reports whether a rejection waits for the acceptance of another user. One after DATA does not, because such a server
// accepts every RCPT.
func (u *unknownUsers) await(o *outcome) bool {
	if o.verdict.Reason != rejection.UnknownUser || o.Stage != replyclass.Rcpt || len(u.waiting) >= maxUnknown {
		return false
	}
	o.verdict.awaitsUser = true
	u.waiting = append(u.waiting, o)
	return true
}

// suspectAddress queues the probe that can mark the address of bounced mail as unknown in the recipient cache. The rejection
// of a message cannot, because it may concern the sender.
func (a *Attempt) suspectAddress(o *outcome) {
	u := &a.rejections
	if !a.CachesUsers || !o.namesUnknownUser() {
		return
	}
	a.cache(o.To, mail.Reply{})
	isQueued := slices.ContainsFunc(u.suspects, func(s *outcome) bool { return s.To == o.To })
	if canProbe(o.To) && len(u.suspects) < maxExtraRejections && !isQueued {
		u.suspects = append(u.suspects, o)
	}
}

// recordUser records that the server of c has accepted a recipient, which confirms the waiting rejections in its domain.
func (a *Attempt) recordUser(c *conn, to mail.Address) {
	u := &a.rejections
	if u.answers[to] != nil { // the server may have been without its users until now
		delete(u.answers, to)
		a.Times.RecoveredAt = a.Times.tick(a.now)
	}
	if len(u.waiting) == 0 || a.provesNothing(to) {
		return
	}
	u.waiting = slices.DeleteFunc(u.waiting, func(o *outcome) bool {
		isOtherUser := o.To.Domain() == to.Domain() && !strings.EqualFold(string(o.To), string(to))
		if !isOtherUser || o.server.Addr != c.Addr {
			return false
		}
		o.verdict.IsConfirmed, o.verdict.ClearedAt = true, a.clearedAt()
		bounces, _ := o.verdict.Decide()
		a.settle(o, bounces)
		u.decided = append(u.decided, o)
		return true
	})
}

// deferUnknownUsers defers the rejections that still wait.
func (a *Attempt) deferUnknownUsers() {
	u := &a.rejections
	for _, o := range u.waiting {
		a.settle(o, false)
	}
	u.decided, u.waiting = append(u.decided, u.waiting...), nil
	a.recordDecided()
}

// recordDecided records the rejections that have waited or were shared. The recipients of one message share a DSN.
func (a *Attempt) recordDecided() {
	decided := slices.DeleteFunc(a.rejections.decided, a.changesNothing)
	a.rejections.decided = nil
	for len(decided) > 0 {
		n := 1
		for n < len(decided) && decided[n].job.Msg.ID == decided[0].job.Msg.ID && decided[n].server.Host == decided[0].server.Host {
			n++
		}
		a.record(decided[:n], 0)
		decided = decided[n:]
	}
}

// changesNothing reports whether a shared answer only repeats a copy's stored rejection. It is not recorded, so that the copy
// stays due for the address's next turn, and a long backlog costs no commands.
func (a *Attempt) changesNothing(o *outcome) bool {
	earlier := &o.earlier.Deferral
	isRepeat := isRejectedAddress(earlier) && o.verdict.record.First == earlier.Rejection.First
	if !o.verdict.isShared || !o.isDeferred() || !isRepeat {
		return false
	}
	a.Keep(0)
	return true
}

// shareAnswers removes the recipients from j that share an answer, and judges them as if the server had rejected them too. c
// is the connection that would offer them, or nil if that is not known yet.
func (a *Attempt) shareAnswers(j *Job, c *conn) {
	u := &a.rejections
	if len(u.answers) == 0 {
		return
	}
	j.takeAll(func(to *spool.Recipient) bool {
		an := u.answers[to.Address]
		if an == nil || !an.appliesTo(j.Msg, to, c) {
			return false
		}
		o := &outcome{Reply: an.Reply, job: j, earlier: to, server: an.server}
		o.verdict.At, o.verdict.isShared = an.verdict.At, true
		o.result = spool.RecipientResult{Address: to.Address, Reply: an.Reply.Reply}
		if a.Policy.SparesLine {
			h := &o.result.Deferral.History
			*h = to.Deferral.History
			h.Stage, h.IsRejected, h.AtFallback = uint8(an.Stage), true, false
		}
		if a.decide(o); !o.verdict.awaitsUser {
			u.decided = append(u.decided, o)
		}
		return true
	})
	a.recordDecided()
}

// appliesTo reports whether a recipient of m shares the answer.
func (an *answer) appliesTo(m *spool.Message, to *spool.Recipient, c *conn) bool {
	isOtherHost := c != nil && c.Addr != an.server.Addr
	if isOtherHost || m.Arrived > an.verdict.At { // the user may have been added since
		return false
	}
	// Some servers say "no such user" about a sender. One such sender must not bounce everybody's mail for a user.
	hadIt := isRejectedAddress(&to.Deferral) && to.LastReply == an.Reply.Reply
	return an.isForAll || hadIt || m.From == an.job.Msg.From
}

// nextWitness returns a user whose acceptance in a probe would confirm waiting rejections on c, or "". isLast means that no
// more mail is waiting, which could do the same.
func (a *Attempt) nextWitness(c *conn, isLast bool) (witness mail.Address) {
	u := &a.rejections
	if !isLast && len(u.waiting) < ProbeAfterUnknown {
		return ""
	}
	for _, o := range u.waiting {
		if o.verdict.wasProbed || o.server.Addr != c.Addr {
			continue
		}
		if witness == "" {
			witness = a.witness(o)
			isUseless := a.provesNothing(witness) || strings.EqualFold(string(witness), string(o.To))
			if isUseless || a.health.probes[probeKey{c.Name, witness}].Permanent() {
				witness = ""
			}
		}
		o.verdict.wasProbed = witness == "" || o.To.Domain() == witness.Domain()
	}
	return witness
}
