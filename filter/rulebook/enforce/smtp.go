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
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	barrierTimeout = 10 * time.Second // to learn what the other nodes know
	maxSubjectLen  = 2 << 10          // bytes of one that are looked at
)

// CheckRecipient may refuse one recipient of a message. l needs neither For, Hop nor Subject. Errors are *policy.Rejection, or
// else faults.
func (e *Enforcer) CheckRecipient(ctx context.Context, msg rulebook.Mail) error {
	rs, err := e.ruleSet()
	if err != nil || len(rs.Rules) == 0 {
		return err
	}
	return e.checkRecipient(ctx, rs, msg)
}

func (e *Enforcer) checkRecipient(ctx context.Context, rs *rulebook.RuleSet, msg rulebook.Mail) error {
	if msg.ToAccount = msg.Queue.Login(); rs.NeedsRoute {
		msg.NextHop = e.nextHop(msg.Queue, msg.To)
	}
	replyPrefix := fmt.Sprintf("<%s>: ", msg.To)
	if err := e.checkRejectRules(ctx, rs, &msg, false, replyPrefix); err != nil {
		return err
	}
	// The command that keeps the message decides. What is known to be full is told here, where it costs no others their mail.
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

// checkRejectRules decides once more before it does so for good: the rule may have been removed on another node.
func (e *Enforcer) checkRejectRules(ctx context.Context, rs *rulebook.RuleSet, msg *rulebook.Mail, afterData bool, replyPrefix string) (err error) {
	r := rs.RejectingRule(msg, afterData, e.Cluster.Now())
	if r != nil && r.Spec.Permanent && e.ReadBarrier != nil {
		ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
		defer cancel()
		if e.ReadBarrier(ctx) != nil || !e.canChangeRules() {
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

// canChangeRules reports whether a rule could be removed now. One that cannot must not return mail.
func (e *Enforcer) canChangeRules() bool {
	version, err := e.Cluster.CommonProtocol()
	return err == nil && version >= rulebook.MinProtocolVersion
}

// reject counts one. Customers read the history, so it names the rule and not its reason.
func (e *Enforcer) reject(r *rulebook.Rule, replyPrefix string) error {
	e.matches.WithLabelValues(string(r.Spec.Action)).Inc()
	e.mu.Lock()
	e.rejections[r.ID]++
	e.mu.Unlock()
	signal(e.flushWake)
	rej := &policy.Rejection{Reply: r.Reply(), Reason: rulebook.RejectReason, Detail: "refused by provider " + r.ID.String()}
	if rej.Text = replyPrefix + rej.Text; r.Spec.Action == rulebook.Limit {
		rej.Detail = "over the limit of provider " + r.ID.String()
	}
	return rej
}

// CheckMessage may refuse a whole message for its subject, and says which rules hold, suspend or limit it. Errors are as of
// Recipient. text is an io.ReaderAt, and is left as it is.
func (e *Enforcer) CheckMessage(ctx context.Context, cmd spool.EnqueueFiltered, arrival history.Arrival, data io.Reader) (rulebook.Screening, error) {
	rs, err := e.ruleSet()
	if err != nil {
		return rulebook.Screening{}, err
	}
	msg := rulebook.Mail{FromAccount: arrival.Submitter, From: cmd.Enqueue.Envelope.From, Client: arrival.Client, Helo: arrival.Helo}
	if rs.NeedsSubject {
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

// screen marks the targets that each rule holds or suspends, and with limits also those that a rule limits.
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

// withoutForwardTargets leaves out where mail is forwarded to. A full limit on that could not be told at RCPT, and would put the message
// off for all its recipients.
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

// expandTargets gives l for each recipient of each target. Who has his mail forwarded is one where it goes.
func (e *Enforcer) expandTargets(msg rulebook.Mail, cmd spool.EnqueueFiltered, forwards []history.Forward, withNextHop bool) [][]rulebook.Mail {
	byTarget := make([][]rulebook.Mail, len(cmd.Enqueue.Targets))
	for i, t := range cmd.Enqueue.Targets {
		for _, to := range t.To {
			msg.ToAccount, msg.To, msg.Queue = t.Queue.Login(), to.Address, t.Queue
			if withNextHop {
				msg.NextHop = e.nextHop(t.Queue, msg.To)
			}
			byTarget[i] = append(byTarget[i], msg)
			for _, fwd := range forwards {
				if slices.Contains(fwd.To, to.Address) {
					msg.ToAccount, msg.To = fwd.Login, fwd.From
					byTarget[i] = append(byTarget[i], msg)
				}
			}
		}
	}
	return byTarget
}

// readSubject is the subject as people read it.
func readSubject(data io.Reader) string {
	s := mimeparse.Open(io.LimitReader(data, mimeparse.MaxHeaderBytes), mimeparse.Primary).Header.Decoded("Subject")
	return s[:min(len(s), maxSubjectLen)]
}
