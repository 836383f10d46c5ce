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
)

// A day's mail may be more than an account's quota, and a full account refuses new mail. So a job fills half
// of the room that there is, and goes on as its messages leave.

const (
	maxQueued   = 1000 // messages of a mirror that wait at a time
	roomEvery   = 200 * time.Millisecond
	reportEvery = catalog.Silence / 3
	pushEvery   = 5 * time.Minute // the queue is tried, while a job waits for it
	stallTime   = time.Hour       // nothing has left: the private key does not stay in memory for that
	retryEvery  = time.Second     // where the cluster has not answered,
	retryTime   = catalog.Silence // so long
	lastWord    = 2 * time.Second // of a job whose node stops
)

// job is one catalog.Sending.
type job struct {
	*Desk
	mirror  *catalog.Mirror
	ask     catalog.Ask
	private *age.X25519Identity
	sending catalog.Sending

	todo     []catalog.Copy
	queued   queued
	had      map[gotten]bool // a message that was released at the second try has two copies
	reported time.Time
	pushed   time.Time
}

type gotten struct {
	id mail.ID
	to mail.Address
}

// queued are messages from copies that have not left.
type queued struct {
	sizes map[mail.ID]int64
	bytes int64
}

func (q *queued) add(id mail.ID, size int64) {
	if q.sizes == nil {
		q.sizes = map[mail.ID]int64{}
	}
	q.sizes[id], q.bytes = size, q.bytes+size
}

// forget drops those that are not there any more, and reports whether there were some.
func (q *queued) forget(there func(mail.ID) bool) (some bool) {
	for id, size := range q.sizes {
		if !there(id) {
			delete(q.sizes, id)
			q.bytes, some = q.bytes-size, true
		}
	}
	return some
}

var (
	errStalled = errors.New("the queue is stalled")
	errLarge   = errors.New("the message exceeds the account's quota")
)

// unreadError is why a copy cannot be opened.
type unreadError struct{ error }

func (j *job) run(ctx context.Context) {
	defer func() { <-j.busy }()
	j.had = map[gotten]bool{}
	var err error
	for i := 0; i < len(j.todo) && err == nil; i++ {
		if err = j.beat(ctx); err == nil {
			err = j.send(ctx, &j.todo[i])
		}
	}
	switch {
	case err == nil:
		j.sending.End = catalog.Finished
	case errors.Is(err, errStalled):
		j.sending.End = catalog.Stalled
	default:
		j.sending.End = catalog.Interrupted
	}
	log := j.Log
	if err != nil {
		log = log.With("error", err)
	}
	log.Info("mirror resend finished", "domain", string(j.mirror.Domain), "end", string(j.sending.End), "of", j.sending.Total)
	for began := time.Now(); ; {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWord)
		err := j.report(last)
		if cancel(); !passes(err) || time.Since(began) > retryTime || host.Sleep(ctx, retryEvery) != nil {
			return // one that is not heard of counts as interrupted
		}
	}
}

func passes(err error) bool {
	return mail.KindOf(err) == mail.Unavailable || mail.KindOf(err) == mail.Limit
}

func (j *job) report(ctx context.Context) error {
	j.reported = time.Now()
	return command.Do(ctx, j.Cluster, catalog.Report{Ref: j.mirror.Ref(), Domain: j.mirror.Domain, Sending: j.sending})
}

// beat says now and then that the job goes on; an error: it is not to.
func (j *job) beat(ctx context.Context) error {
	if s, err := j.Rows().State(j.mirror.Ref()); err == nil && s.Does(j.sending.Job) && time.Since(j.reported) < reportEvery {
		return ctx.Err()
	}
	if err := j.report(ctx); !passes(err) {
		return err
	}
	return ctx.Err()
}

// send queues one copy, or counts why not. An error ends the job.
func (j *job) send(ctx context.Context, c *catalog.Copy) error {
	var failing time.Time
	for {
		err := j.try(ctx, c)
		unread := unreadError{}
		switch {
		case err == nil, mail.KindOf(err) == mail.Exists: // by a try whose answer was lost
			j.push(ctx)
			return nil
		case errors.Is(err, errLarge), mail.KindOf(err) == mail.OverQuota:
			j.sending.Large++
			return nil
		case errors.As(err, &unread), mail.KindOf(err) == mail.Conflict:
			j.Log.Warn("cannot resend mirror copy", "domain", string(j.mirror.Domain), "id", c.Of.String(), "error", err)
			j.sending.Unread++
			return nil
		case failing.IsZero():
			failing = time.Now()
		}
		if !passes(err) || time.Since(failing) > retryTime || host.Sleep(ctx, retryEvery) != nil {
			return err
		}
	}
}

func (j *job) try(ctx context.Context, c *catalog.Copy) error {
	p, ok := j.parts.get(j.mirror.Key.ID)
	if !ok {
		return catalog.None(j.mirror.Domain)
	}
	if p.Hour > c.Hour {
		return unreadError{errors.New("the hourly key for this copy has been destroyed")}
	}
	p = p.from(c.Hour)
	sealed, err := j.Cluster.Spool().OpenBody(c.Body)
	if err != nil {
		return unreadError{err}
	}
	defer sealed.Close()
	head, text, err := unseal(j.private, &p, sealed)
	if err != nil {
		return unreadError{err}
	}
	a, err := j.message(c, &head)
	if err != nil {
		return err
	}
	size := head.Size + int64(len(head.Fields)) - head.Skip
	if len(a.Enqueue.Targets) > 0 {
		if err := j.waitForRoom(ctx, a.Enqueue.Targets[0].Queue, size); err != nil {
			return err
		}
	}
	out, err := j.Cluster.Resend(ctx, catalog.Resent{Ref: j.mirror.Ref(), Domain: j.mirror.Domain, Job: j.sending.Job, Copy: c.Place, Sent: c.Sent}, a, marked{text})
	if err != nil || out.ID == 0 {
		return err
	}
	j.resent.Inc()
	j.queued.add(out.ID, size)
	for _, r := range a.Enqueue.Targets[0].To {
		j.had[gotten{c.Of, r.Address}] = true
	}
	return nil
}

// marked tells a text that cannot be read from a cluster that does not take it.
type marked struct{ io.Reader }

func (m marked) Read(p []byte) (int, error) {
	n, err := m.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = unreadError{err}
	}
	return n, err
}

// message is a copy as it is queued, where the domain's mail goes now. Its sender was answered long ago, and hears
// nothing of it. It has no targets if all its recipients get it anyway.
func (j *job) message(c *catalog.Copy, head *catalog.Head) (spool.EnqueueFiltered, error) {
	login := j.mirror.Login
	domain, err := j.Cluster.Directory().Domain(j.mirror.Domain)
	if err != nil {
		return spool.EnqueueFiltered{}, err
	}
	if domain == nil {
		return spool.EnqueueFiltered{}, catalog.None(j.mirror.Domain)
	}
	var waiting []spool.Recipient
	for _, q := range []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)} {
		if m, there, _ := j.Cluster.Spool().Message(q, c.Of); there && !j.ask.Again { // one that cannot be read waits for nobody
			waiting = append(waiting, m.To...)
		}
	}
	var to []mail.Recipient
	for _, r := range head.Envelope.To {
		if !j.had[gotten{c.Of, r.Address}] && !slices.ContainsFunc(waiting, func(w spool.Recipient) bool { return w.Address == r.Address }) {
			r.Notify = mail.NotifyNever
			to = append(to, r)
		}
	}
	if len(to) == 0 {
		return spool.EnqueueFiltered{}, nil
	}
	e := head.Envelope
	e.To = nil
	target := spool.Target{Queue: spool.InboundQueue(login, domain.Kind != directory.KindPush), To: to}
	return spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: e, Targets: []spool.Target{target}, Size: head.Size}, Copies: []spool.Copy{{PrependHeaders: head.Fields, SkipBytes: head.Skip}}}, nil
}

// waitForRoom returns when a message can be queued and leaves room for new mail. Only into an empty queue may it
// take more than half: else a large one would never come.
func (j *job) waitForRoom(ctx context.Context, q spool.QueueName, size int64) error {
	for moved := time.Now(); ; {
		free, leaving, err := j.room()
		if err != nil {
			return err
		}
		mine := j.queued.bytes
		half := (free + mine) / 2
		switch {
		case mine+size <= half && size <= free && (q.IsMailbox() || len(j.queued.sizes) < maxQueued):
			return nil
		case q.IsMailbox() && size > half:
			return errLarge
		case q.IsMailbox(), time.Since(moved) > stallTime:
			return errStalled
		case j.queued.forget(j.isQueued):
			moved = time.Now()
			continue
		case size > free+leaving:
			return errLarge
		case leaving == 0:
			return nil
		}
		j.push(ctx)
		if err := errors.Join(j.beat(ctx), host.Sleep(ctx, min(roomEvery+time.Since(moved)/20, reportEvery/4))); err != nil {
			return err
		}
		if now, _, err := j.room(); err == nil && now > free { // other mail has left
			moved = time.Now()
		}
	}
}

// room is what the account has free, and what its server may still take.
func (j *job) room() (free, leaving int64, err error) {
	a, err := j.Cluster.Directory().Account(j.mirror.Login)
	if err != nil {
		return 0, 0, err
	}
	if a == nil {
		return 0, 0, catalog.None(j.mirror.Domain)
	}
	q, _, err := j.Cluster.Spool().Queue(spool.AccountQueue(a.Login))
	if err != nil {
		return 0, 0, err
	}
	if q.Messages > q.Held {
		leaving = q.Bytes
	}
	used, err := j.Cluster.Quota().Usage(a.Login)
	return j.Limits().QuotaOf(a) - used.Bytes, leaving, err
}

// push has the queue tried: the server was away, so the next attempt may be 20 minutes off.
func (j *job) push(ctx context.Context) {
	if time.Since(j.pushed) < pushEvery {
		return
	}
	_, err := command.Propose(ctx, j.Cluster, spool.Trigger{Queue: spool.AccountQueue(j.mirror.Login), Cause: spool.CauseOperator})
	if !passes(err) {
		j.pushed = time.Now()
	}
}
