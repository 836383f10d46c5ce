package session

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

// unknownUsers holds what "no such user" means for the rest of an attempt. rejectionJudge.mu guards it.
type unknownUsers struct {
	answers  map[mail.Address]*answer
	waiting  []*refusal // they bounce if the server accepts another user of their domain
	decided  []*refusal // those with a final result, which is not yet recorded
	suspects []probe    // addresses whose mail has bounced, and that a probe can mark in the recipient cache
}

// answer is the latest "no such user" for an address.
type answer struct {
	*refusal
	isRepeated bool // the attempt has asked twice
	isForAll   bool // two senders have got it, so it does not concern the sender
}

func (r *refusal) namesUnknownUser() bool {
	return r.stage == replyclass.Rcpt && replyclass.IsAboutUser(r.stage, r.result.Reply) && replyclass.IsUnknownUser(r.result.Reply)
}

// recordAnswer keeps a rejection if the address's other messages can share it.
func (u *unknownUsers) recordAnswer(r *refusal) {
	if !r.namesUnknownUser() {
		return
	}
	next := &answer{refusal: r}
	if last := u.answers[r.result.Address]; last != nil && last.ip == r.ip {
		next.isRepeated = true
		next.isForAll = last.isForAll || last.job.msg.From != r.job.msg.From
	}
	u.answers = putBounded(u.answers, r.result.Address, next)
}

// await reports whether a rejection waits for the acceptance of another user. One after DATA does not, because such a
// server accepts every RCPT.
func (u *unknownUsers) await(r *refusal) bool {
	if r.facts.Reason != rejection.UnknownUser || r.stage != replyclass.Rcpt || len(u.waiting) >= maxUnknown {
		return false
	}
	u.waiting = append(u.waiting, r)
	return true
}

// suspect queues the probe that can mark an address as unknown in the recipient cache. The rejection of a message cannot,
// because it may concern the sender.
func (u *unknownUsers) suspect(r *refusal) {
	p := probe{r.server, r.result.Address}
	if canProbe(p.to) && len(u.suspects) < maxExtraRejections && !slices.Contains(u.suspects, p) {
		u.suspects = append(u.suspects, p)
	}
}

// recordUser records that the server of c has accepted a recipient, which confirms the waiting rejections in its domain.
// The caller must hold rj.mu.
func (rj *rejectionJudge) recordUser(c *conn, to mail.Address) {
	u := &rj.unknown
	if u.answers[to] != nil { // the server may have been without its users until now
		delete(u.answers, to)
		at := rj.times.tick(rj.a.now())
		rj.times.update(func(t *spool.RejectionTimes) { t.RecoveredAt = at })
	}
	if rj.a.provesNothing(to) {
		return
	}
	u.waiting = slices.DeleteFunc(u.waiting, func(r *refusal) bool {
		isOtherUser := r.domain() == to.Domain() && !strings.EqualFold(string(r.result.Address), string(to))
		if !isOtherUser || r.ip != c.Remote.Addr() {
			return false
		}
		r.facts.IsConfirmed = true
		r.facts.ClearedAt = rj.clearedAt()
		bounces, _ := r.facts.Decide()
		r.result = rj.conclude(r, bounces)
		u.decided = append(u.decided, r)
		return true
	})
}

// flush records the results of the rejections that have waited. If final is set, it defers those that still wait.
func (rj *rejectionJudge) flush(final bool) {
	u := &rj.unknown
	rj.mu.Lock()
	decided := u.decided
	u.decided = nil
	if final {
		for _, r := range u.waiting {
			r.result = rj.conclude(r, false)
		}
		decided = append(decided, u.waiting...)
		u.waiting = nil
	}
	rj.mu.Unlock()
	decided = slices.DeleteFunc(decided, func(r *refusal) bool {
		if r.changesNothing() {
			rj.a.status.recordRetryAt(0)
		}
		return r.changesNothing()
	})
	for len(decided) > 0 { // the recipients of one message share a DSN
		first := decided[0]
		var results []spool.RecipientResult
		for len(decided) > 0 && decided[0].job.msg.ID == first.job.msg.ID && decided[0].host == first.host {
			results = append(results, decided[0].result)
			decided = decided[1:]
		}
		rj.a.results.record(first.job, results, first.host)
	}
}

// changesNothing reports whether a shared answer only repeats a copy's stored rejection. It is not recorded, so that the
// copy stays due for the address's next turn, and a long backlog costs no commands.
func (r *refusal) changesNothing() bool {
	isRepeat := isRejectedAddress(&r.earlier) && r.result.Deferral.Rejection.First == r.earlier.Rejection.First
	return r.isShared && r.result.Status == spool.Deferred && isRepeat
}

// share applies the attempt's answers to recipients of m, and returns those that must be offered. c is the connection that
// would offer them, or nil if that is not known yet.
func (rj *rejectionJudge) share(m *spool.Message, to []spool.Recipient, c *conn) []spool.Recipient {
	rj.mu.Lock()
	if len(rj.unknown.answers) == 0 {
		rj.mu.Unlock()
		return to
	}
	rest := slices.DeleteFunc(slices.Clone(to), func(r spool.Recipient) bool {
		last := rj.unknown.answers[r.Address]
		if last == nil || !last.appliesTo(m, &r, c) {
			return false
		}
		rj.judgeShared(m, &r, last.refusal)
		return true
	})
	rj.mu.Unlock()
	rj.flush(false)
	return rest
}

// appliesTo reports whether a recipient of m shares the answer.
func (an *answer) appliesTo(m *spool.Message, to *spool.Recipient, c *conn) bool {
	isOtherHost := c != nil && c.Remote.Addr() != an.ip
	if isOtherHost || m.Arrived > an.at { // the user may have been added since
		return false
	}
	// Some servers say "no such user" about a sender. One such sender must not bounce everybody's mail for a user.
	hadIt := isRejectedAddress(&to.Deferral) && to.LastReply == an.result.Reply
	return an.isForAll || hadIt || m.From == an.job.msg.From
}

// judgeShared judges a recipient of m as if the server had rejected it together with an. The caller must hold rj.mu.
func (rj *rejectionJudge) judgeShared(m *spool.Message, to *spool.Recipient, an *refusal) {
	r := &refusal{job: &job{msg: *m}, earlier: to.Deferral, stage: an.stage, at: an.at, isShared: true,
		server: an.server, host: an.host, ip: an.ip, lmtp: an.lmtp}
	r.result = spool.RecipientResult{Address: to.Address, Reply: an.result.Reply}
	if rj.a.queue.IsAccount() {
		h := to.Deferral.History
		h.Stage = uint8(an.stage)
		h.IsRejected = true
		h.AtFallback = false
		r.result.Deferral.History = h
	}
	if result := rj.judge(r); result.Status != 0 {
		r.result = result
		rj.unknown.decided = append(rj.unknown.decided, r)
	}
}

// hasAnswer reports whether the server has said "no such user" for one of the recipients in this attempt.
func (rj *rejectionJudge) hasAnswer(to []spool.Recipient) bool {
	rj.mu.Lock()
	defer rj.mu.Unlock()
	return slices.ContainsFunc(to, func(r spool.Recipient) bool { return rj.unknown.answers[r.Address] != nil })
}

// nextWitness returns a user whose acceptance in a probe would confirm waiting rejections on c, or "". last means that no
// more mail is waiting, which could do the same.
func (rj *rejectionJudge) nextWitness(c *conn, last bool) (witness mail.Address) {
	rj.mu.Lock()
	defer rj.mu.Unlock()
	u := &rj.unknown
	if !last && len(u.waiting) < ProbeAfterUnknown {
		return ""
	}
	for _, r := range u.waiting {
		if r.wasProbed || r.ip != c.Remote.Addr() {
			continue
		}
		if witness == "" {
			witness = rj.a.server.usableWitness(r)
		}
		r.wasProbed = witness == "" || r.domain() == witness.Domain()
	}
	return witness
}
