package session

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// inDoubt is how long a message is tried again that a server refuses for good without a
// reason, while it takes nothing else: as long as mail servers try (RFC 5321 section 4.5.4.1).
const inDoubt = 5 * 24 * time.Hour

// lively is how long ago a server took mail that works.
const lively = 24 * time.Hour

// refusalPolicy decides whether a permanent refusal from a customer's server or a smarthost bounces or defers mail.
type refusalPolicy struct {
	queue    spool.QueueName
	cfg      *Config
	settings *spool.Settings
	rows     Rows
	now      func() mail.Time
	learner  Learner // may be nil
	plan     *passPlan

	serverState serverState
}

// judges reports whether a server's refusals for good are looked at twice: those of
// customers' servers and of a smarthost are. To the world RFC 5321 holds, section 4.2.1:
// a 5yz is not tried again.
func (rp *refusalPolicy) judges() bool { return rp.queue.IsAccount() || rp.cfg.Smarthost != "" }

// server names whoever answers on a connection, as a route does.
func (c *conn) server() string { return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Remote.Port()))) }

// alone reports whether a server gets one message at a time, and its text only when it has
// taken the envelope: nothing of the queue was taken since the route was set.
func (rp *refusalPolicy) alone(c *conn) bool {
	k := &rp.serverState
	k.mu.Lock()
	defer k.mu.Unlock()
	return rp.judges() && k.takes != c.server() && !k.proven(rp.plan.since())
}

// judged makes deferrals of those refusals that are not about the mail: the queue is kept
// like that of a server that is down. It leaves out those that are in doubt. whom are the
// recipients of the results.
func (rp *refusalPolicy) judged(j *job, c *conn, to []spool.RecipientResult) (sure []spool.RecipientResult, whom []spool.Recipient) {
	if !rp.judges() {
		return to, j.to
	}
	k := &rp.serverState
	if rp.plan.routes != nil && slices.ContainsFunc(to, func(r spool.RecipientResult) bool { return r.Status == spool.Failed }) {
		rp.plan.routes.recall(k.success)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, rr := range to {
		if rr.Status != spool.Sent {
			continue
		}
		if rp.plan.routes != nil && rr.Address.IsOffice() { // that comes with a server, its users when somebody adds them
			k.speaks = true
		} else {
			k.recordAccepted(c.server(), rr.Address)
		}
		rp.teaches(rr)
	}
	for i, rr := range to {
		d := refusal{job: &job{msg: j.msg, shares: j.shares}, stage: j.stage(i), shared: j.accepted() > 1, to: rr, server: c.server(), host: c.Host}
		if rr.Status == spool.Deferred && replyclass.IsRelayDenied(rr.Reply) {
			k.suspect(&d, replyclass.RelayDenied, rp.plan.changed())
		}
		if rr.Status == spool.Failed {
			if d.unknownUser = rp.isUnknownUser(d.stage, rr.Reply); d.unknownUser {
				d.history = rp.acceptance(rr.Address)
			}
			if !rp.decide(&d, false) {
				k.pending = append(k.pending, d)
				continue
			}
			rr = d.to
			if rr.Status == spool.Deferred && (d.shared || j.shares > 0) && rp.findsLate(&d) {
				rr.Reply.Text = lateWords(d.lateAfter()) + rr.Reply.Text
			}
		}
		sure, whom = append(sure, rr), append(whom, j.to[i])
	}
	return sure, whom
}

// decide sets the fate of a refused recipient. It returns false if that has to wait for a probe, which
// it never does if final is set. The server state is locked.
func (rp *refusalPolicy) decide(r *refusal, final bool) bool {
	var what replyclass.Decision
	if r.unknownUser {
		what = rp.decideUnknownUser(r, final)
	} else {
		what = rp.decideOther(r)
	}
	switch {
	case what == replyclass.Undecided && !final:
		return false
	case what != replyclass.Bounce:
		r.to.Status = spool.Deferred
	case r.stage == replyclass.Rcpt && replyclass.IsUnknownUser(r.to.Reply):
		rp.teaches(r.to)
	}
	return true
}

// decideOther judges a permanent refusal that is not about an unknown user.
func (rp *refusalPolicy) decideOther(r *refusal) replyclass.Decision {
	old := rp.tired(&r.job.msg)
	what := rp.serverState.decide(r, rp.plan.since(), rp.plan.changed(), old)
	if what == replyclass.Defer && old && rp.serverState.success > rp.now().Add(-lively) {
		what = replyclass.Bounce // the server accepts other mail, and forged mail would fill the queue
	}
	if what == replyclass.Bounce && rp.forAnother(r) {
		return replyclass.Defer // the next attempt splits the recipients
	}
	return what
}

// teaches passes on what a customer's server has said of a recipient.
func (rp *refusalPolicy) teaches(r spool.RecipientResult) {
	if rp.learner != nil && rp.plan.routes != nil && rp.plan.routes.account != nil && rp.plan.routes.account.Filtered {
		rp.learner.RecordPush(rp.queue.Login(), r.Address, r.Reply)
	}
}

// tired reports whether a message was tried for as long as mail servers try. Its age alone does
// not tell: its customer may have been offline.
func (rp *refusalPolicy) tired(m *spool.Message) bool {
	return rp.now() > m.Arrived.Add(inDoubt) && time.Duration(m.Attempts)*rp.settings.Retry > inDoubt/2
}

// probed records the reply to a probe and reports the refusals that waited for it.
func (s *Session) probed(c *conn, to mail.Address, r mail.Reply) {
	k := &s.policy.serverState
	k.mu.Lock()
	k.recordProbe(probe{c.server(), to}, r)
	k.mu.Unlock()
	s.resolve(false)
}

// decidePending removes and returns the pending refusals that can be decided now, or all of them if final is set.
func (rp *refusalPolicy) decidePending(final bool) []refusal {
	k := &rp.serverState
	k.mu.Lock()
	pending := k.pending
	k.pending = nil
	var sure []refusal
	for _, r := range pending {
		if rp.decide(&r, final) {
			sure = append(sure, r)
		} else {
			k.pending = append(k.pending, r)
		}
	}
	k.mu.Unlock()
	return sure
}

// resolve reports the pending refusals that can be decided now. With final set, the others are deferred.
func (s *Session) resolve(final bool) {
	sure := s.policy.decidePending(final)
	for len(sure) > 0 { // those of one message are one attempt
		d, to := sure[0], []spool.RecipientResult(nil)
		for len(sure) > 0 && sure[0].job.msg.ID == d.job.msg.ID && sure[0].host == d.host {
			to, sure = append(to, sure[0].to), sure[1:]
		}
		s.results.result(d.job, to, d.host)
	}
}

// blames notes a server that greets nobody.
func (rp *refusalPolicy) blames(ref *smtpclient.ConnectError) {
	if !rp.judges() || !ref.Reply.Permanent() || ref.AppliesToAll {
		return
	}
	k := &rp.serverState
	k.mu.Lock()
	defer k.mu.Unlock()
	k.about, _ = replyclass.Rejection{Stage: replyclass.Connect, Reply: ref.Reply}.Classify()
	k.blame, k.sure = &refusal{to: spool.RecipientResult{Reply: ref.Reply}, server: ref.Remote}, true
}

// strays reports whether what was taken does not speak for the server that is next: mail went another way than the next
// session's will, for a route was set meanwhile; or all was for the postmaster, who comes with a server that has no users yet.
func (rp *refusalPolicy) strays() bool {
	return rp.plan.routes != nil && (rp.plan.turned != nil || rp.plan.routes.outdated() || rp.serverState.takes == "")
}

// tell lets the queue's row say that its server takes nothing, or something again. What was
// sent is recorded before: that must not wait.
func (s *Session) tell(ctx context.Context) {
	found, ok := s.policy.serverState.news(s.plan.changed())
	if !ok || !s.clerk.settled() || s.req.ATRN != nil { // of the server that a push finds that says nothing
		return
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if found != nil {
		s.deps.Log.Warn("server rejects all mail regardless of content; keeping it queued", "queue", s.queue,
			"about", replyclass.Class(found.Category), "remote", found.Remote, "words", found.Reply.String())
	}
	if err := s.deps.Spool.Blame(ctx, spool.SetProblem{Queue: s.queue, Rejection: found, Reset: s.policy.serverState.old(s.plan.changed())}); err != nil {
		s.deps.Log.Warn("cannot record server status; will retry at the next delivery attempt", "queue", s.queue, "error", err)
	}
}

// stage is where a recipient's part of an answered job ended.
func (j *job) stage(i int) replyclass.Stage {
	switch {
	case !j.mail.Positive():
		return replyclass.Mail
	case !j.rcpt[i].Positive():
		return replyclass.Rcpt
	case j.final.Code != 0:
		return replyclass.EndOfData
	}
	return replyclass.Data
}
