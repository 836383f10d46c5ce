package mirror

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"filippo.io/age"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A day's mail may exceed the account's quota, and a full account rejects new mail. A job therefore uses only half
// of the free quota, and continues as its messages are delivered.

const (
	maxQueued          = 1000 // resent messages of one mirror in the queue at a time
	quotaPollInterval  = 200 * time.Millisecond
	heartbeatInterval  = catalog.HeartbeatTimeout / 3
	triggerInterval    = 5 * time.Minute          // minimum time between delivery triggers
	stallTimeout       = time.Hour                // give up without progress, so that the private key leaves memory
	retryInterval      = time.Second              // between retries after a temporary cluster error
	retryTimeout       = catalog.HeartbeatTimeout // total time for those retries
	finalReportTimeout = 2 * time.Second          // for a job's last report, even during shutdown
)

// resendJob carries out one resend request. Its progress is stored as a catalog.ResendStatus.
type resendJob struct {
	*Service
	mirror   *catalog.Mirror
	request  catalog.ResendRequest
	identity *age.X25519Identity
	status   catalog.ResendStatus

	todo        []catalog.Copy
	queued      queuedSet
	userBytes   map[mail.Login]int64  // resent to each user mailbox
	seen        map[recipientKey]bool // already resent; a retried release can leave two copies of a message
	lastReport  time.Time
	lastTrigger time.Time
}

// recipientKey identifies one recipient of an original message.
type recipientKey struct {
	id mail.ID
	to mail.Address
}

// queuedSet tracks the resent messages that are still queued.
type queuedSet struct {
	sizes map[mail.ID]int64
	bytes int64
}

func (q *queuedSet) add(id mail.ID, size int64) {
	if q.sizes == nil {
		q.sizes = map[mail.ID]int64{}
	}
	q.sizes[id], q.bytes = q.sizes[id]+size, q.bytes+size
}

// prune removes the messages that have left the queue, and reports whether there were any.
func (q *queuedSet) prune(isQueued func(mail.ID) bool) (pruned bool) {
	for id, size := range q.sizes {
		if !isQueued(id) {
			delete(q.sizes, id)
			q.bytes, pruned = q.bytes-size, true
		}
	}
	return pruned
}

var (
	errStalled  = errors.New("the queue is stalled")
	errTooLarge = errors.New("the message exceeds the account's quota")
)

// unreadableError marks a failure to read or decrypt a copy.
type unreadableError struct{ error }

func (j *resendJob) run(ctx context.Context) {
	defer func() { <-j.jobSlots }()
	j.seen, j.userBytes = map[recipientKey]bool{}, map[mail.Login]int64{}
	var err error
	for i := 0; i < len(j.todo) && err == nil; i++ {
		if err = j.heartbeat(ctx); err == nil {
			err = j.resend(ctx, &j.todo[i])
		}
	}
	switch {
	case err == nil:
		j.status.Outcome = catalog.Finished
	case errors.Is(err, errStalled):
		j.status.Outcome = catalog.Stalled
	default:
		j.status.Outcome = catalog.Interrupted
	}
	log := j.Log
	if err != nil {
		log = log.With("error", err)
	}
	log.Info("mirror resend finished", "domain", string(j.mirror.Domain), "end", string(j.status.Outcome), "of", j.status.Total)
	for start := time.Now(); ; {
		reportCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalReportTimeout)
		err := j.report(reportCtx)
		if cancel(); !isTemporary(err) || time.Since(start) > retryTimeout || host.Sleep(ctx, retryInterval) != nil {
			return // a job without a final report counts as interrupted
		}
	}
}

func isTemporary(err error) bool {
	return mail.KindOf(err) == mail.Unavailable || mail.KindOf(err) == mail.Limit
}

func (j *resendJob) report(ctx context.Context) error {
	j.lastReport = time.Now()
	return command.Do(ctx, j.Cluster, catalog.ReportResend{Ref: j.mirror.Ref(), Domain: j.mirror.Domain, Status: j.status})
}

// heartbeat reports once per heartbeatInterval that the job is alive. An error means that the job must stop.
func (j *resendJob) heartbeat(ctx context.Context) error {
	if s, err := j.Catalog().State(j.mirror.Ref()); err == nil && s.IsCurrentJob(j.status.JobID) && time.Since(j.lastReport) < heartbeatInterval {
		return ctx.Err()
	}
	if err := j.report(ctx); !isTemporary(err) {
		return err
	}
	return ctx.Err()
}

// resend queues one copy, or counts it as too large or unreadable. An error ends the job.
func (j *resendJob) resend(ctx context.Context, c *catalog.Copy) error {
	var failingSince time.Time
	for {
		stored := &storedBody{spool: j.Cluster.Spool(), id: c.Body}
		err := j.tryResend(ctx, c, stored)
		if err != nil && stored.remoteErr() != nil { // temporary, so the copy must not count as unreadable
			err = stored.remoteErr()
		}
		unreadable := unreadableError{}
		switch {
		case err == nil, mail.KindOf(err) == mail.Exists: // Exists: an earlier attempt succeeded, but its reply was lost
			j.triggerDelivery(ctx)
			return nil
		case errors.Is(err, errTooLarge), mail.KindOf(err) == mail.OverQuota:
			j.status.TooLarge++
			return nil
		case errors.As(err, &unreadable), mail.KindOf(err) == mail.Conflict:
			j.Log.Warn("cannot resend mirror copy", "domain", string(j.mirror.Domain), "id", c.MessageID.String(), "error", err)
			j.status.Unreadable++
			return nil
		case failingSince.IsZero():
			failingSince = time.Now()
		}
		if !isTemporary(err) || time.Since(failingSince) > retryTimeout || host.Sleep(ctx, retryInterval) != nil {
			return err
		}
	}
}

func (j *resendJob) tryResend(ctx context.Context, c *catalog.Copy, stored *storedBody) error {
	secret, ok := j.secrets.get(j.mirror.Key.ID)
	if !ok {
		return catalog.NoMirrorError(j.mirror.Domain)
	}
	if secret.Hour > c.Hour {
		return unreadableError{errors.New("the hourly key for this copy has been destroyed")}
	}
	if j.hasKnownVirus(c.MessageID) {
		return unreadableError{errors.New("a rescan has found a virus in the original")}
	}
	secret = secret.advanceTo(c.Hour)
	sealed, err := stored.open()
	if err != nil {
		return unreadableError{err}
	}
	defer sealed.Close()
	meta, data, err := unseal(j.identity, &secret, sealed)
	if err != nil {
		return unreadableError{err}
	}
	delivered := spool.Copy{PrependHeaders: meta.PrependHeaders, SkipBytes: meta.SkipBytes}.WithQueueID(&meta.Received, c.MessageID, meta.Size)
	meta.PrependHeaders, meta.SkipBytes = delivered.PrependHeaders, delivered.SkipBytes // so that it equals the first delivery
	cmd, err := j.buildEnqueue(c, &meta)
	if err != nil {
		return err
	}
	size := meta.Size + int64(len(meta.PrependHeaders)) - meta.SkipBytes
	for _, t := range cmd.Enqueue.Targets {
		if err := j.waitForQuota(ctx, t.Queue, size); err != nil {
			return err
		}
	}
	result, err := j.Cluster.Resend(ctx, catalog.MarkResent{Ref: j.mirror.Ref(), Domain: j.mirror.Domain, JobID: j.status.JobID, Copy: c.CopyID, ResendCount: c.ResendCount}, cmd, errorTaggingReader{data})
	if err != nil || result.ID == 0 {
		return err
	}
	j.resent.Inc()
	for _, t := range cmd.Enqueue.Targets {
		if login := t.Queue.Login(); login == j.mirror.Login {
			j.queued.add(result.ID, size)
		} else {
			j.userBytes[login] += size
		}
		for _, r := range t.To {
			j.seen[recipientKey{c.MessageID, r.Address}] = true
		}
	}
	return nil
}

// hasKnownVirus reports whether a message was held for a virus and never delivered. Its copy inherits the hold only while
// the original exists, which the customer can delete.
func (j *resendJob) hasKnownVirus(id mail.ID) bool {
	entries, _ := j.Cluster.History().Lookup(history.AttemptID{ID: id}, j.mirror.Login) // a damaged history must not block mail
	return slices.ContainsFunc(entries, func(e history.Entry) bool {
		return e.WasRescannedAs(history.NoteVirus) && e.State != history.StateDelivered
	})
}

// errorTaggingReader wraps read errors in unreadableError, to distinguish them from cluster errors.
type errorTaggingReader struct{ io.Reader }

func (r errorTaggingReader) Read(buf []byte) (int, error) {
	n, err := r.Reader.Read(buf)
	if err != nil && err != io.EOF {
		err = unreadableError{err}
	}
	return n, err
}

// buildEnqueue returns the command that queues a copy for its recipients' current destinations. It sets NOTIFY=NEVER,
// because the sender has long had the outcome of the original. The command has no targets if the message is still
// queued or already resent for every recipient.
func (j *resendJob) buildEnqueue(c *catalog.Copy, meta *catalog.Metadata) (spool.EnqueueFiltered, error) {
	login := j.mirror.Login
	domain, err := j.Cluster.Directory().Domain(j.mirror.Domain)
	if err != nil {
		return spool.EnqueueFiltered{}, err
	}
	if domain == nil {
		return spool.EnqueueFiltered{}, catalog.NoMirrorError(j.mirror.Domain)
	}
	var waiting []spool.Recipient
	for _, q := range []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)} {
		if m, found, _ := j.Cluster.Spool().Message(q, c.MessageID); found && !j.request.Force { // an unreadable message counts as not queued
			waiting = append(waiting, m.To...)
		}
	}
	var targets []spool.Target
	for _, r := range meta.Envelope.To {
		if j.seen[recipientKey{c.MessageID, r.Address}] || slices.ContainsFunc(waiting, func(w spool.Recipient) bool { return w.Address == r.Address }) {
			continue
		}
		queue, err := j.queueFor(r.Address, domain)
		if err != nil {
			return spool.EnqueueFiltered{}, err
		}
		i := slices.IndexFunc(targets, func(t spool.Target) bool { return t.Queue == queue })
		if i < 0 {
			i, targets = len(targets), append(targets, spool.Target{Queue: queue})
		}
		r.Notify = mail.NotifyNever
		targets[i].To = append(targets[i].To, r)
	}
	if len(targets) == 0 {
		return spool.EnqueueFiltered{}, nil
	}
	e := meta.Envelope
	e.To = nil
	return spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: e, Targets: targets, Size: meta.Size}, AllOrNone: len(targets) > 1,
		Copies: slices.Repeat([]spool.Copy{{PrependHeaders: meta.PrependHeaders, SkipBytes: meta.SkipBytes}}, len(targets))}, nil
}

// queueFor returns the queue for a recipient in the mirrored domain. It follows no forward, because the copy was made
// after forwards had been expanded.
func (j *resendJob) queueFor(to mail.Address, domain *directory.Domain) (spool.QueueName, error) {
	d, err := j.Cluster.Directory().Lookup(to)
	if d.IsKnown() && d.Account.Login == j.mirror.Login {
		return spool.InboundQueue(d.Holder().Login, d.InMailbox()), err
	}
	return spool.InboundQueue(j.mirror.Login, !domain.IsPushed()), err
}

// waitForQuota waits until a message of the given size can be queued while leaving half of the available quota for
// new mail. The message may take more only if the queue has no deliverable mail; otherwise a large message could
// never be resent.
func (j *resendJob) waitForQuota(ctx context.Context, q spool.QueueName, size int64) error {
	if user := q.Login(); user != j.mirror.Login { // one user's full mailbox must not stall the job
		free, _, err := j.quotaLeft(user)
		if resent := j.userBytes[user]; err == nil && resent+size > (free+resent)/2 {
			return errTooLarge
		}
		return err
	}
	for lastProgress := time.Now(); ; {
		free, deliverable, err := j.quotaLeft(q.Login())
		if err != nil {
			return err
		}
		queuedBytes := j.queued.bytes
		half := (free + queuedBytes) / 2
		switch {
		case queuedBytes+size <= half && size <= free && (q.IsMailbox() || len(j.queued.sizes) < maxQueued):
			return nil
		case q.IsMailbox() && size > half:
			return errTooLarge
		case q.IsMailbox(), time.Since(lastProgress) > stallTimeout:
			return errStalled
		case j.queued.prune(j.isQueued):
			lastProgress = time.Now()
			continue
		case size > free+deliverable:
			return errTooLarge
		case deliverable == 0:
			return nil
		}
		j.triggerDelivery(ctx)
		if err := errors.Join(j.heartbeat(ctx), host.Sleep(ctx, min(quotaPollInterval+time.Since(lastProgress)/20, heartbeatInterval/4))); err != nil {
			return err
		}
		if newFree, _, err := j.quotaLeft(q.Login()); err == nil && newFree > free { // other mail has left the account
			lastProgress = time.Now()
		}
	}
}

// quotaLeft returns a login's free quota and the queued bytes that delivery may still free.
func (j *resendJob) quotaLeft(login mail.Login) (free, deliverable int64, err error) {
	a, err := j.Cluster.Directory().Account(login)
	if err != nil {
		return 0, 0, err
	}
	if a == nil {
		return 0, 0, catalog.NoMirrorError(j.mirror.Domain)
	}
	q, _, err := j.Cluster.Spool().Queue(spool.AccountQueue(a.Login))
	if err != nil {
		return 0, 0, err
	}
	if q.Messages > q.Held {
		deliverable = q.Bytes
	}
	used, err := j.Cluster.Quota().Usage(a.Login)
	return j.Limits().QuotaOf(a) - used.Bytes, deliverable, err
}

// triggerDelivery makes the account's queue due. The customer's server has been down, so the next scheduled attempt
// may be 20 minutes away.
func (j *resendJob) triggerDelivery(ctx context.Context) {
	if time.Since(j.lastTrigger) < triggerInterval {
		return
	}
	_, err := command.Propose(ctx, j.Cluster, spool.Trigger{Queue: spool.AccountQueue(j.mirror.Login), Cause: spool.CauseOperator})
	if !isTemporary(err) {
		j.lastTrigger = time.Now()
	}
}
