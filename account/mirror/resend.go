package mirror

import (
	"context"
	"errors"
	"iter"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// maxJobs limits the concurrent resend jobs on one node.
const maxJobs = 32

// PreviewResend returns the counts that Resend would return. It decrypts nothing, so it needs no password.
func (s *Service) PreviewResend(ctx context.Context, m *catalog.Mirror, req catalog.ResendRequest) (catalog.DecisionCounts, error) {
	if _, err := s.secretFor(m); err != nil {
		return catalog.DecisionCounts{}, err
	}
	j := &resendJob{Service: s, mirror: m, request: req}
	return j.plan(ctx)
}

func (s *Service) secretFor(m *catalog.Mirror) (keySecret, error) {
	secret, ok := s.secrets.get(m.Key.ID)
	if !ok {
		s.Wake()
		return secret, mail.Failf(mail.Conflict, "no reachable node has the mirror key for %s; if all nodes are up, the copies are lost and the mirror needs a new password", m.Domain)
	}
	return secret, nil
}

// Resend starts a background job that queues the mail of a period again, and returns the number of copies for each
// decision. The job outlives ctx and reports its progress in the mirror's catalog.State. A wrong password is a
// mail.Invalid error.
func (s *Service) Resend(ctx context.Context, m *catalog.Mirror, req catalog.ResendRequest, password, by string) (counts catalog.DecisionCounts, err error) {
	secret, err := s.secretFor(m)
	if err != nil {
		return counts, err
	}
	select {
	case s.jobSlots <- struct{}{}:
	default:
		return counts, mail.Failf(mail.Unavailable, "this node is already resending mail for %d domains; try again in a few minutes", maxJobs)
	}
	defer func() {
		if err != nil {
			<-s.jobSlots
		}
	}()
	j := &resendJob{Service: s, mirror: m, request: req}
	j.status = catalog.ResendStatus{JobID: s.randomID(), Since: req.Since, Until: req.Until}
	if req.Message != 0 {
		if counts, err = j.checkSingle(ctx); err != nil {
			return counts, err
		}
	}
	if err := command.Do(ctx, s.Cluster, catalog.CountPasswordAttempt{Ref: m.Ref(), Domain: m.Domain}); err != nil {
		return counts, err
	}
	err = s.withHashSlot(ctx, func() (err error) {
		j.identity, err = unwrapKey(&m.Key, normalizePassword(password), &secret)
		return err
	})
	if errors.Is(err, errWrongPassword) {
		s.Log.Info("wrong mirror password", "domain", string(m.Domain), "by", by)
		return counts, mail.InvalidField("password", "wrong password for the mirror of %s", m.Domain)
	}
	if err != nil {
		return counts, err
	}
	// Supersede any earlier job first, so that plan sees everything that job has resent.
	if err := command.Do(ctx, s.Cluster, catalog.ReportResend{Ref: m.Ref(), Domain: m.Domain, Status: j.status, By: by}); err != nil {
		return counts, err
	}
	if counts, err = j.plan(ctx); err != nil {
		return counts, err
	}
	j.status.Total = counts[catalog.Resend]
	if err := j.report(ctx); err != nil {
		return counts, err
	}
	s.jobs <- j // never blocks: jobs has capacity for every slot
	return counts, nil
}

// checkSingle checks a request for one message before the job starts. Such a request must not supersede a running
// job, which may be restoring a whole server.
func (j *resendJob) checkSingle(ctx context.Context) (counts catalog.DecisionCounts, err error) {
	state, err := j.Catalog().State(j.mirror.Ref())
	if err != nil {
		return counts, err
	}
	if state.Resend != nil && state.Resend.OutcomeAt(j.Cluster.Now()) == "" {
		return counts, mail.Failf(mail.Exists, "other mail is being resent for %s; try again when that has finished", j.mirror.Domain)
	}
	if counts, err = j.plan(ctx); len(j.todo) > 0 {
		j.status.Since, j.status.Until = j.todo[0].At, j.todo[len(j.todo)-1].At
	}
	return counts, err
}

// candidates iterates over the copies that the request may select.
func (j *resendJob) candidates(errp *error) iter.Seq[catalog.Copy] {
	id := j.request.Message
	if id == 0 {
		return j.Catalog().Copies(j.mirror.Ref(), errp)
	}
	var copies []catalog.Copy
	entries, err := j.Cluster.History().Lookup(history.AttemptID{ID: id}, j.mirror.Login)
	for i := 0; i < len(entries) && err == nil && len(copies) == 0; i++ {
		copies, err = j.Catalog().CopiesOf(j.mirror.Ref(), &entries[i], j.Cluster.Now())
	}
	if *errp = err; err == nil && len(copies) == 0 {
		*errp = mail.Failf(mail.NotFound, "the mirror of %s has no copy of message %s: the copy has expired, or was never made", j.mirror.Domain, id)
	}
	return slices.Values(copies)
}

// plan selects the copies to resend, and finds the messages that earlier jobs have left in the queue.
func (j *resendJob) plan(ctx context.Context) (counts catalog.DecisionCounts, err error) {
	now := j.Cluster.Now()
	j.todo, j.queued = nil, queuedSet{}
	for c := range j.candidates(&err) {
		if ctx.Err() != nil {
			return counts, ctx.Err()
		}
		if c.LastResendID != 0 && j.isQueued(c.LastResendID) {
			j.queued.add(c.LastResendID, c.Size)
		}
		if c.Expires <= now || j.request.Message == 0 && c.At > j.request.Until {
			continue
		}
		hist, err := j.messageHistory(&c)
		if err != nil {
			return counts, err
		}
		decision := j.request.Decide(&c, hist)
		if counts[decision]++; decision == catalog.Resend {
			j.todo = append(j.todo, c)
		}
	}
	if isBroken(err) {
		j.Log.Error("skipping corrupt mirror copy", "domain", string(j.mirror.Domain), "error", err)
		j.status.Unreadable, err = 1, nil
	}
	return counts, err
}

func (j *resendJob) messageHistory(c *catalog.Copy) (hist catalog.MessageHistory, err error) {
	if hist.Events, err = j.historyEvents(c.MessageID); err == nil && c.LastResendID != 0 {
		hist.ResendEvents, err = j.historyEvents(c.LastResendID)
	}
	if err != nil {
		return hist, err
	}
	_, hist.ResendQueued = j.queued.sizes[c.LastResendID]
	queues, err := j.Cluster.Spool().QueuesContaining(c.MessageID)
	hist.Queued = slices.ContainsFunc(queues, func(q spool.QueueName) bool { return q.Login() == j.mirror.Login && q.IsFetchable() })
	return hist, err
}

// historyEvents returns the history of a message. It treats corrupt history records as absent.
func (j *resendJob) historyEvents(id mail.ID) (events []history.Event, err error) {
	entries, err := j.Cluster.History().Lookup(history.AttemptID{ID: id}, j.mirror.Login)
	if err != nil && !isBroken(err) {
		return nil, err
	}
	for _, e := range entries {
		events = append(events, e.Events...)
	}
	return events, nil
}

// isQueued reports whether a message is in the account's push queue. It returns true after a read error.
func (j *resendJob) isQueued(id mail.ID) bool {
	_, found, err := j.Cluster.Spool().Message(spool.AccountQueue(j.mirror.Login), id)
	return found || err != nil
}

func isBroken(err error) bool { return mail.KindOf(err) == mail.Broken }
