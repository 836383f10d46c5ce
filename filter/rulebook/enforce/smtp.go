package enforce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	barrierTimeout = 10 * time.Second // timeout for Deps.ReadBarrier
	maxSubjectLen  = 2 << 10          // bytes of a subject that are matched
)

// CheckRecipient applies refuse and limit rules to one recipient. The caller need not set ToAccount, the owners, NextHop or
// Subject in msg. A refusal is returned as a *policy.Rejection; any other error is an internal failure.
func (e *Enforcer) CheckRecipient(ctx context.Context, msg rulebook.Mail) error {
	rs, err := e.ruleSet()
	if err != nil || len(rs.Rules) == 0 {
		return err
	}
	return e.checkRecipient(ctx, rs, msg)
}

func (e *Enforcer) checkRecipient(ctx context.Context, rs *rulebook.RuleSet, msg rulebook.Mail) error {
	msg = e.withDestination(rs, msg)
	replyPrefix := fmt.Sprintf("<%s>: ", msg.To)
	if err := e.checkRejectRules(ctx, rs, &msg, false, replyPrefix); err != nil {
		return err
	}
	// Rate limits are enforced by the command that stores the message. An exhausted limit is also reported here, at
	// RCPT, where the deferral does not affect the other recipients.
	now := e.Cluster.Now()
	for _, r := range rs.Rules {
		if r.Spec.Action != rulebook.Limit || r.Spec.When.Subject != "" || !r.IsActive(now) || !r.Matches(&msg) {
			continue
		}
		stats, err := e.Cluster.Rulebook().Stats(r.ID)
		if err != nil {
			return err
		}
		if stats.AtLimit(&r.Spec, now) {
			return e.reject(&r.Rule, replyPrefix)
		}
	}
	return nil
}

// withDestination completes msg with the account and the next hop of its queue, and the owners of its accounts.
func (e *Enforcer) withDestination(rs *rulebook.RuleSet, msg rulebook.Mail) rulebook.Mail {
	msg.ToAccount = msg.Queue.Login()
	if rs.NeedsRoute {
		msg.NextHop = e.nextHop(msg.Queue, msg.To)
	}
	return e.withOwners(msg)
}

// RuleAgainst returns the rule by which CheckRecipient rejects or defers a recipient for every sender, or nil if there is
// none. It counts no match.
func (e *Enforcer) RuleAgainst(to mail.Address, queue spool.QueueName) (*rulebook.Rule, error) {
	rs, err := e.ruleSet()
	if err != nil {
		return nil, err
	}
	namesSender := func(m *rulebook.Matcher) bool {
		c := &m.Spec.When
		return c.Sender != "" || c.Client != "" || c.Helo != ""
	}
	general := rulebook.RuleSet{Rules: slices.DeleteFunc(slices.Clone(rs.Rules), namesSender)}
	msg := e.withDestination(rs, rulebook.Mail{To: to, Queue: queue})
	if m := general.RejectingRule(&msg, false, e.Cluster.Now()); m != nil {
		return &m.Rule, nil
	}
	return nil, nil
}

// checkRejectRules returns a rejection if a refuse rule matches msg. Before rejecting permanently, it catches up
// with the cluster and checks again, because the rule may have been removed on another node. If that fails, the
// rejection is temporary.
func (e *Enforcer) checkRejectRules(ctx context.Context, rs *rulebook.RuleSet, msg *rulebook.Mail, afterData bool, replyPrefix string) (err error) {
	r := rs.RejectingRule(msg, afterData, e.Cluster.Now())
	if r != nil && r.Spec.Permanent && e.ReadBarrier != nil {
		ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
		defer cancel()
		if e.ReadBarrier(ctx) != nil {
			temporary := r.Rule
			temporary.Spec.Permanent, temporary.Spec.Reply = false, ""
			return e.reject(&temporary, replyPrefix)
		}
		if rs, err = e.ruleSet(); err != nil {
			return err
		}
		r = rs.RejectingRule(msg, afterData, e.Cluster.Now())
	}
	if r == nil {
		return nil
	}
	return e.reject(&r.Rule, replyPrefix)
}

// reject counts and returns a rejection by r. Customers can read the history, so the rejection names the rule but
// not its reason.
func (e *Enforcer) reject(r *rulebook.Rule, replyPrefix string) error {
	e.matches.WithLabelValues(string(r.Spec.Action)).Inc()
	e.mu.Lock()
	e.rejections[r.ID]++
	e.mu.Unlock()
	concurrent.Signal(e.flushWake)
	rej := &policy.Rejection{Reply: r.Reply(), Reason: rulebook.RejectReason, Cause: policy.CauseRule,
		Detail: "refused by provider " + r.ID.String()}
	if rej.Text = replyPrefix + rej.Text; r.Spec.Action == rulebook.Limit {
		rej.Detail = "over the limit of provider " + r.ID.String()
	}
	return rej
}

// CheckMessage applies refuse rules with a subject condition to a whole message, and returns the rules that hold,
// suspend or limit it. Errors are as for CheckRecipient. data must implement io.ReaderAt, and its read position is
// not changed.
func (e *Enforcer) CheckMessage(ctx context.Context, cmd spool.EnqueueFiltered, arrival history.Arrival, data io.Reader) (rulebook.Screening, error) {
	rs, err := e.ruleSet()
	if err != nil {
		return rulebook.Screening{}, err
	}
	msg := rulebook.Mail{FromAccount: arrival.Submitter, From: cmd.Enqueue.Envelope.From, Client: arrival.Client, Helo: arrival.Helo}
	if rs.NeedsSubject {
		msg = e.withOwners(msg)
		readerAt, ok := data.(io.ReaderAt)
		if !ok {
			return rulebook.Screening{}, errors.New("message data cannot be reread; please report this bug")
		}
		msg.Subject = readSubject(io.NewSectionReader(readerAt, 0, cmd.Enqueue.Size))
		if err := e.checkRejectRules(ctx, rs, &msg, true, ""); err != nil {
			return rulebook.Screening{}, err
		}
	}
	return e.screen(rs, msg, cmd, arrival, true), nil
}

// screen returns the targets that each active hold or suspend rule matches. If withLimits is set, it includes limit
// rules.
func (e *Enforcer) screen(rs *rulebook.RuleSet, msg rulebook.Mail, cmd spool.EnqueueFiltered, arrival history.Arrival, withLimits bool) rulebook.Screening {
	s := rulebook.Screening{LastID: rs.LastID}
	if len(rs.Rules) == 0 {
		return s
	}
	byTarget, now := e.expandTargets(msg, cmd, arrival.Forwards, rs.NeedsRoute), e.Cluster.Now()
	for _, r := range rs.Rules {
		if r.Spec.Action == rulebook.Refuse || r.Spec.Action == rulebook.Limit && !withLimits || !r.IsActive(now) {
			continue
		}
		match := rulebook.Match{ID: r.ID}
		for i := range byTarget {
			rcpts := byTarget[i]
			if r.Spec.Action == rulebook.Limit {
				rcpts = withoutForwardTargets(rcpts, arrival.Forwards)
			}
			if matchesAny(r, rcpts) {
				match.Targets = append(match.Targets, i)
			}
		}
		if len(match.Targets) > 0 {
			s.Matches = append(s.Matches, match)
			e.matches.WithLabelValues(string(r.Spec.Action)).Inc()
		}
	}
	return s
}

func matchesAny(r *rulebook.Matcher, rcpts []rulebook.Mail) bool {
	for i := range rcpts {
		if r.Matches(&rcpts[i]) {
			return true
		}
	}
	return false
}

// withoutForwardTargets removes the destinations of forwards from rcpts. An exhausted limit on such a destination
// cannot be reported at RCPT, so it would defer the message for all its recipients.
func withoutForwardTargets(rcpts []rulebook.Mail, forwards []history.Forward) (out []rulebook.Mail) {
	for _, msg := range rcpts {
		switch {
		case slices.ContainsFunc(forwards, func(fwd history.Forward) bool { return fwd.From == msg.To }):
			if msg.Queue.Login() != msg.ToAccount {
				msg.Queue, msg.NextHop = "", ""
			}
		case slices.ContainsFunc(forwards, func(fwd history.Forward) bool { return slices.Contains(fwd.To, msg.To) }):
			continue
		}
		out = append(out, msg)
	}
	return out
}

// expandTargets returns a copy of msg for each recipient of each target. A forwarded address also counts as a
// recipient of the target that its mail is forwarded to.
func (e *Enforcer) expandTargets(msg rulebook.Mail, cmd spool.EnqueueFiltered, forwards []history.Forward, withNextHop bool) [][]rulebook.Mail {
	byTarget := make([][]rulebook.Mail, len(cmd.Enqueue.Targets))
	for i, t := range cmd.Enqueue.Targets {
		for _, to := range t.To {
			msg.ToAccount, msg.To, msg.Queue = t.Queue.Login(), to.Address, t.Queue
			if withNextHop {
				msg.NextHop = e.nextHop(t.Queue, msg.To)
			}
			byTarget[i] = append(byTarget[i], e.withOwners(msg))
			for _, fwd := range forwards {
				if slices.Contains(fwd.To, to.Address) {
					msg.ToAccount, msg.To = fwd.Login, fwd.From
					byTarget[i] = append(byTarget[i], e.withOwners(msg))
				}
			}
		}
	}
	return byTarget
}

// readSubject returns the message's decoded Subject header, truncated to maxSubjectLen.
func readSubject(data io.Reader) string {
	return subjectOf(mimeparse.Open(io.LimitReader(data, mimeparse.MaxHeaderBytes), mimeparse.Primary).Header)
}

func subjectOf(h mimeparse.Header) string {
	s := h.Decoded("Subject")
	return s[:min(len(s), maxSubjectLen)]
}
