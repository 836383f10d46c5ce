package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// maxJobs are at work on one node.
const maxJobs = 32

// Count says what Send would do. It needs no password, for it opens nothing.
func (d *Desk) Count(ctx context.Context, m *catalog.Mirror, ask catalog.Ask) (catalog.Tally, error) {
	if _, err := d.partOf(m); err != nil {
		return catalog.Tally{}, err
	}
	j := &job{Desk: d, mirror: m, ask: ask}
	return j.plan(ctx)
}

func (d *Desk) partOf(m *catalog.Mirror) (part, error) {
	p, ok := d.parts.get(m.Key.ID)
	if !ok {
		d.Wake()
		return p, mail.Fail(mail.Conflict, fmt.Sprintf("no reachable node has the mirror key for %s; if all nodes are up, the copies are lost and the mirror needs a new password", m.Domain))
	}
	return p, nil
}

// Send begins to queue the mail of a period again, and says how much that is. It goes on when the caller has
// left; the mirror's catalog.State tells how far it is. A wrong password is an error of Kind Invalid.
func (d *Desk) Send(ctx context.Context, m *catalog.Mirror, ask catalog.Ask, password, by string) (tally catalog.Tally, err error) {
	p, err := d.partOf(m)
	if err != nil {
		return tally, err
	}
	select {
	case d.busy <- struct{}{}:
	default:
		return tally, mail.Fail(mail.Unavailable, fmt.Sprintf("this node is already resending mail for %d domains; try again in a few minutes", maxJobs))
	}
	defer func() {
		if err != nil {
			<-d.busy
		}
	}()
	j := &job{Desk: d, mirror: m, ask: ask}
	if err := command.Do(ctx, d.Cluster, catalog.Try{Ref: m.Ref(), Domain: m.Domain}); err != nil {
		return tally, err
	}
	err = d.hash(ctx, func() (err error) {
		j.private, err = unwrap(&m.Key, typed(password), &p)
		return err
	})
	if errors.Is(err, errPassword) {
		d.Log.Info("wrong mirror password", "domain", string(m.Domain), "by", by)
		return tally, mail.Fail(mail.Invalid, fmt.Sprintf("password: wrong password for the mirror of %s", m.Domain))
	}
	if err != nil {
		return tally, err
	}
	// An earlier one ends here, so that the rows which are read next say all that it has sent.
	j.sending = catalog.Sending{Job: d.drawID(), Since: ask.Since, Until: ask.Until}
	if err := command.Do(ctx, d.Cluster, catalog.Report{Ref: m.Ref(), Domain: m.Domain, Sending: j.sending, By: by}); err != nil {
		return tally, err
	}
	if tally, err = j.plan(ctx); err != nil {
		return tally, err
	}
	j.sending.Total = tally[catalog.Send]
	if err := j.report(ctx); err != nil {
		return tally, err
	}
	d.jobs <- j // there is room for all that are busy
	return tally, nil
}

// plan chooses the copies, and finds what an earlier job has left in the queue.
func (j *job) plan(ctx context.Context) (tally catalog.Tally, err error) {
	now := j.Cluster.Now()
	for c := range j.Rows().Copies(j.mirror.Ref(), &err) {
		if ctx.Err() != nil {
			return tally, ctx.Err()
		}
		if c.SentAs != 0 && j.isQueued(c.SentAs) {
			j.queued.add(c.SentAs, c.Size)
		}
		if c.Until <= now || c.At > j.ask.Until {
			continue
		}
		fate, err := j.fateOf(&c)
		if err != nil {
			return tally, err
		}
		choice := j.ask.Choose(&c, fate)
		if tally[choice]++; choice == catalog.Send {
			j.todo = append(j.todo, c)
		}
	}
	if isBroken(err) {
		j.Log.Error("skipping corrupt mirror copy", "domain", string(j.mirror.Domain), "error", err)
		j.sending.Unread, err = 1, nil
	}
	return tally, err
}

func (j *job) fateOf(c *catalog.Copy) (f catalog.Fate, err error) {
	if f.Events, err = j.eventsOf(c.Of); err == nil && c.SentAs != 0 {
		f.Again, err = j.eventsOf(c.SentAs)
	}
	if err != nil {
		return f, err
	}
	queues, err := j.Cluster.Spool().QueuesContaining(c.Of)
	f.Here = slices.ContainsFunc(queues, func(q spool.QueueName) bool { return q.Login() == j.mirror.Login && q.IsFetchable() })
	return f, err
}

// eventsOf are those of a message. Where the history is damaged, it knows none.
func (j *job) eventsOf(id mail.ID) (events []history.Event, err error) {
	past, err := j.Cluster.History().Lookup(history.AttemptID{ID: id}, j.mirror.Login)
	if err != nil && !isBroken(err) {
		return nil, err
	}
	for _, e := range past {
		events = append(events, e.Events...)
	}
	return events, nil
}

// isQueued reports whether a message waits for the customer's server.
func (j *job) isQueued(id mail.ID) bool {
	_, there, err := j.Cluster.Spool().Message(spool.AccountQueue(j.mirror.Login), id)
	return there || err != nil
}

func isBroken(err error) bool { return mail.KindOf(err) == mail.Broken }
