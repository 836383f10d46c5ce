package delivery

import (
	"context"
	"math"
	"net"
	"slices"
	"strconv"
	"time"

	"bsmtpd/account/directory"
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

// judges reports whether a server's refusals for good are looked at twice: those of
// customers' servers and of a smarthost are. To the world RFC 5321 holds, section 4.2.1:
// a 5yz is not tried again.
func (s *session) judges() bool { return s.queue.IsAccount() || s.cfg.Smarthost != "" }

// server names whoever answers on a connection, as a route does.
func (c *conn) server() string { return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Remote.Port()))) }

// since is after when a success speaks for the route at work. The queue's row knows of one
// success alone, so none speaks for a domain with a route of its own.
func (s *session) since() mail.Time {
	if s.routes != nil && s.feed.p.route != directory.RouteOf(s.routes.account, nil) {
		return math.MaxInt64
	}
	return s.changed()
}

// changed is when the routes of the queue were last set.
func (s *session) changed() mail.Time {
	if s.routes == nil {
		return 0
	}
	return s.routes.changed()
}

// alone reports whether a server gets one message at a time, and its text only when it has
// taken the envelope: nothing of the queue was taken since the route was set.
func (s *session) alone(c *conn) bool {
	k := &s.standing
	k.mu.Lock()
	defer k.mu.Unlock()
	return s.judges() && k.takes != c.server() && !k.proven(s.since())
}

// judged makes deferrals of those refusals that are not about the mail: the queue is kept
// like that of a server that is down. It leaves out those that are in doubt. whom are the
// recipients of the results.
func (s *session) judged(j *job, c *conn, to []spool.RecipientResult) (sure []spool.RecipientResult, whom []spool.Recipient) {
	if !s.judges() {
		return to, j.to
	}
	k := &s.standing
	if s.routes != nil && slices.ContainsFunc(to, func(r spool.RecipientResult) bool { return r.Fate == spool.Failed }) {
		s.routes.recall(k.success)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, rr := range to {
		if rr.Fate != spool.Sent {
			continue
		}
		if s.routes != nil && rr.Address.IsOffice() { // that comes with a server, its users when somebody adds them
			k.speaks = true
		} else {
			k.takes = c.server()
		}
		s.teaches(rr)
	}
	for i, rr := range to {
		d := doubt{job: &job{msg: j.msg, shares: j.shares}, at: s.now(), tried: time.Duration(j.msg.Attempts) * s.settings.Retry, stage: j.stage(i), shared: j.accepted() > 1, to: rr, server: c.server(), host: c.Host}
		if rr.Fate == spool.Deferred && replyclass.Stranger(rr.Reply) {
			k.suspect(&d, replyclass.Relay, s.changed())
		}
		if rr.Fate == spool.Failed {
			if !s.decide(&d) {
				k.doubts = append(k.doubts, d)
				continue
			}
			rr = d.to
			if rr.Fate == spool.Deferred && (d.shared || j.shares > 0) && s.findsLate(&d) {
				rr.Reply.Text = lateWords(d.late()+1) + rr.Reply.Text
			}
		}
		sure, whom = append(sure, rr), append(whom, j.to[i])
	}
	return sure, whom
}

// decide settles the fate of a refused recipient, if it can. The standing is locked.
func (s *session) decide(d *doubt) bool {
	what := s.standing.decide(d, s.since(), s.changed(), s.tired(&d.job.msg))
	if what == replyclass.Keep && s.tired(&d.job.msg) && s.standing.success > s.now().Add(-lively) {
		what = replyclass.Return // it is about this message after all; forged mail would fill the queue
	}
	if what == replyclass.Return && s.forAnother(d) {
		what = replyclass.Keep
	}
	if what == replyclass.Return && replyclass.OfForm(d.to.Reply) && !d.refusedBefore() { // it gets another form: see prepare
		what = replyclass.Keep
	}
	if what == replyclass.Keep {
		d.to.Fate = spool.Deferred
	}
	if what == replyclass.Return && d.stage == replyclass.Rcpt && replyclass.NoSuchUser(d.to.Reply) {
		s.teaches(d.to)
	}
	return what != replyclass.Ask
}

// teaches passes on what a customer's server has said of a recipient.
func (s *session) teaches(r spool.RecipientResult) {
	if s.learner != nil && s.routes != nil && s.routes.account != nil && s.routes.account.Filtered {
		s.learner.Pushed(s.queue.Login(), r.Address, r.Reply)
	}
}

// tired reports whether a message was tried for as long as mail servers try. Its age alone does
// not tell: its customer may have been offline.
func (s *session) tired(m *spool.Message) bool {
	return s.now() > m.Arrived.Add(inDoubt) && time.Duration(m.Attempts)*s.settings.Retry > inDoubt/2
}

// heard takes what a server says to the postmaster of a domain.
func (s *session) heard(c *conn, d mail.Domain, r mail.Reply) {
	k := &s.standing
	if !s.feed.through() {
		k.leavesOut()
	}
	k.mu.Lock()
	k.hears(d, c.server(), r)
	k.mu.Unlock()
	s.resolve(false)
}

// resolve reports the refusals of which more is known now. last: there will be no more, and
// what is still in doubt is tried again.
func (s *session) resolve(last bool) {
	k := &s.standing
	k.mu.Lock()
	doubts := k.doubts
	k.doubts = nil
	var sure []doubt
	for _, d := range doubts {
		switch {
		case s.decide(&d):
			sure = append(sure, d)
		case last:
			d.to.Fate = spool.Deferred
			sure = append(sure, d)
		default:
			k.doubts = append(k.doubts, d)
		}
	}
	k.mu.Unlock()
	for len(sure) > 0 { // those of one message are one attempt
		d, to := sure[0], []spool.RecipientResult(nil)
		for len(sure) > 0 && sure[0].job.msg.ID == d.job.msg.ID && sure[0].host == d.host {
			to, sure = append(to, sure[0].to), sure[1:]
		}
		s.result(d.job, to, d.host)
	}
}

// blames notes a server that greets nobody.
func (s *session) blames(ref *smtpclient.Refusal) {
	if !s.judges() || !ref.Reply.Permanent() || ref.Final {
		return
	}
	k := &s.standing
	k.mu.Lock()
	defer k.mu.Unlock()
	k.about, _ = replyclass.Refusal{Stage: replyclass.Connect, Reply: ref.Reply}.Judge()
	k.blame, k.sure = &doubt{to: spool.RecipientResult{Reply: ref.Reply}, server: ref.Remote}, true
}

// strays reports whether what was taken does not speak for the server that is next: mail went another way than the next
// session's will, for a route was set meanwhile; or all was for the postmaster, who comes with a server that has no users yet.
func (s *session) strays() bool {
	return s.routes != nil && (s.turned != nil || s.routes.outdated() || s.standing.takes == "")
}

// tell lets the queue's row say that its server takes nothing, or something again. What was
// sent is recorded before: that must not wait.
func (s *session) tell(ctx context.Context) {
	found, ok := s.standing.news(s.changed())
	if !ok || !s.clerk.settled() || s.turned != nil { // of the server that a push finds that says nothing
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if found != nil {
		s.log.Warn("a server takes no mail at all, for a reason that is not the mail; it is kept", "queue", s.queue,
			"about", replyclass.About(found.About), "remote", found.Remote, "words", found.Reply.String())
	}
	if err := s.spool.Blame(ctx, spool.Blame{Queue: s.queue, Found: found, Anew: s.standing.old(s.changed())}); err != nil {
		s.log.Warn("what a server said of itself could not be noted; the next attempt will", "queue", s.queue, "error", err)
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
		return replyclass.Final
	}
	return replyclass.Data
}
