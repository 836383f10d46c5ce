package enforce

import (
	"cmp"
	"iter"
	"slices"

	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
	"bsmtpd/spool/listing"
)

// BlocksDelivery reports whether a rule forbids delivering a message that has no hold. That is the case if a
// suspend rule matches a generated or released message, or if a new hold rule has not been applied to the message
// yet. The hold is then placed asynchronously, so BlocksDelivery never waits for another node. It also returns true
// if the rules, or a subject that one of them needs, cannot be read.
func (e *Enforcer) BlocksDelivery(m *spool.Message) bool {
	rs, err := e.ruleSet()
	if err != nil || len(rs.Rules) == 0 {
		return err != nil
	}
	r, err := e.blockingRule(rs, m)
	if r == nil {
		return err != nil
	}
	e.mu.Lock()
	if len(e.pendingHolds) < maxBatch {
		e.pendingHolds[spool.Item{Queue: m.Queue, ID: m.ID}] = r.ID
	}
	e.mu.Unlock()
	concurrent.Signal(e.flushWake)
	return true
}

func (e *Enforcer) blockingRule(rs *rulebook.RuleSet, m *spool.Message) (*rulebook.Matcher, error) {
	now := e.Cluster.Now()
	for _, r := range rs.Rules {
		if r.Spec.Action == rulebook.Hold && r.Stage == rulebook.StagePending && r.IsActive(now) && e.isPending(r.ID, m) {
			if matches, err := e.matchesQueued(r, m); err != nil {
				return nil, err
			} else if matches {
				return r, nil
			}
		}
	}
	for _, msg := range e.expandQueued(m, rulebook.Mail{From: m.From}, rs.NeedsRoute) {
		if r := rs.SuspendingRule(&msg, now); r != nil {
			return r, nil
		}
	}
	return nil, nil
}

// isPending reports whether a new rule has yet to be applied to m. It rereads the rule, because the cached rule set
// is not refreshed when a rule reaches StageApplied.
func (e *Enforcer) isPending(id rulebook.ID, m *spool.Message) bool {
	if remaining, scanned := e.remainingItems(id); scanned {
		return slices.Contains(remaining, spool.Item{Queue: m.Queue, ID: m.ID})
	}
	r, err := e.Cluster.Rulebook().Rule(id)
	return err == nil && r.Stage == rulebook.StagePending
}

// WouldHold returns the rule that would hold m if it were released from quarantine or from a spam run, or 0 if there is none.
func (e *Enforcer) WouldHold(m spool.Message) (rulebook.ID, error) {
	rs, err := e.ruleSet()
	if err != nil {
		return 0, err
	}
	queues := []spool.QueueName{m.Queue}
	if login := m.Queue.Login(); login != "" {
		queues = []spool.QueueName{spool.InboundQueue(login, false), spool.MailboxQueue(login)}
	}
	for _, r := range rs.Rules {
		if r.Spec.Action != rulebook.Hold || !r.IsActive(e.Cluster.Now()) {
			continue
		}
		for _, m.Queue = range queues {
			if matches, err := e.matchesQueued(r, &m); err != nil {
				return 0, err
			} else if matches {
				return r.ID, nil
			}
		}
	}
	return 0, nil
}

// expandQueued returns a copy of msg for each recipient of the queued message m, and for the original recipients of
// forwarded mail.
func (e *Enforcer) expandQueued(m *spool.Message, msg rulebook.Mail, withNextHop bool) (rcpts []rulebook.Mail) {
	msg.ToAccount, msg.Queue = m.Queue.Login(), m.Queue
	forwarded := m.Sender != nil && m.Sender.Forwarded
	if forwarded {
		msg.ToAccount = m.Sender.Login
	} else if m.Sender != nil {
		msg.FromAccount = m.Sender.Login
	}
	msg = e.withOwners(msg)
	for _, to := range m.To {
		if msg.To = to.Address; withNextHop {
			msg.NextHop = e.nextHop(m.Queue, msg.To)
		}
		rcpts = append(rcpts, msg)
		if _, original, ok := mail.SplitORCPT(to.Original); ok && forwarded {
			msg.To = mail.Address(original)
			rcpts = append(rcpts, msg)
		}
	}
	return rcpts
}

// scanQueued iterates over all messages awaiting delivery. It yields each message that r would hold, and nil for
// every other message so that the caller can check its deadline. Mailboxes are skipped, because their mail is
// already delivered. If a subject cannot be read from the object store, the scan continues and ends with that error.
func (e *Enforcer) scanQueued(r *rulebook.Matcher, err *error) iter.Seq[*spool.Message] {
	return func(yield func(*spool.Message) bool) {
		reader := e.Cluster.Spool()
		var qerr, readErr error
		for q := range reader.Queues("", &qerr) {
			if !q.Name.IsPushed() || q.Messages == 0 {
				continue
			}
			var merr error
			for m := range reader.Messages(q.Name, 0, &merr) {
				var found *spool.Message
				if r.CanReplaceHold(m.Hold) {
					matches, err := e.matchesQueued(r, &m)
					if readErr = cmp.Or(readErr, err); matches {
						found = &m
					}
				}
				if !yield(found) {
					return
				}
			}
			if *err = mail.IgnoreUndecodable(merr); *err != nil {
				return
			}
		}
		*err = cmp.Or(mail.IgnoreUndecodable(qerr), readErr)
	}
}

// matchesQueued reports whether r matches any recipient of a queued message. It reads the history and the message
// data only if the rule's conditions require them. Its only errors are failures of the object store.
func (e *Enforcer) matchesQueued(r *rulebook.Matcher, m *spool.Message) (bool, error) {
	c, msg := &r.Spec.When, rulebook.Mail{From: m.From}
	if c.Client+c.Helo != "" || c.Sender != "" && m.Sender != nil { // the sender of outbound mail may have been rewritten
		if entries, _ := e.Cluster.History().Lookup(history.AttemptID{ID: m.ID}, ""); len(entries) > 0 {
			msg.From, msg.Client, msg.Helo = entries[0].From, entries[0].Client, entries[0].Helo
		}
	}
	rcpts := e.expandQueued(m, msg, c.Route != "")
	i := slices.IndexFunc(rcpts, func(msg rulebook.Mail) bool { return r.MatchesEnvelope(&msg) })
	if i < 0 || c.Subject == "" {
		return i >= 0, nil
	}
	header, err := listing.Header(e.Cluster.Spool(), &spool.Message{Body: m.Body}, "Subject") // without any subject tag
	if body.IsRemoteError(err) {
		return false, err
	}
	rcpts[i].Subject = subjectOf(header) // empty if the message has left the queue
	return r.Matches(&rcpts[i]), nil
}
