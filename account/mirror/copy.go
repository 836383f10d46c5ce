package mirror

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// copyTime is for all copies of a message, and at most half of what is left for it: one for hundreds of
// mirrors is better taken without some of its copies than kept waiting.
const copyTime = time.Minute

// Copies encrypts a message for those of its recipients' domains that have a mirror, and stages that. The
// command that keeps the message keeps them. What goes to a quarantine is copied when it leaves there: see Release.
//
// It never fails: a copy that cannot be made has no Body. text must be an io.ReaderAt, and is left as it is.
func (d *Desk) Copies(ctx context.Context, a spool.EnqueueFiltered, text io.Reader) []catalog.Made {
	if !d.Cluster.HasMirrors() {
		return nil
	}
	size := a.Enqueue.Size
	return d.copiesOf(ctx, a, func() (io.ReadCloser, error) {
		at, ok := text.(io.ReaderAt)
		if !ok {
			return nil, errors.New("the message data is not seekable; please report this bug")
		}
		return io.NopCloser(io.NewSectionReader(at, 0, size)), nil
	})
}

// Release is Copies for a message that is about to leave a quarantine for some targets. own is as spool.EnqueueFiltered.Copies.
func (d *Desk) Release(ctx context.Context, it spool.Item, targets []spool.Target, own []spool.Copy) []catalog.Made {
	if !d.Cluster.HasMirrors() {
		return nil
	}
	msg, ok, _ := d.Cluster.Spool().Message(it.Queue, it.ID)
	if !ok { // the release reports why
		return nil
	}
	a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: msg.Envelope(), Targets: targets, Size: msg.BodySize()}, Copies: own}
	return d.copiesOf(ctx, a, func() (io.ReadCloser, error) { return d.Cluster.Spool().OpenBody(msg.Body) })
}

// ReleaseSeparately is Release for a cluster below protocol version 14, whose release commands carry no copies. Call
// done after the release, with the ID that the message has now. It stores the copies if the message has left the
// quarantine, and reports whether the cluster has answered.
func (d *Desk) ReleaseSeparately(ctx context.Context, it spool.Item, targets []spool.Target, own []spool.Copy) (done func(as mail.ID) bool) {
	was, _, _ := d.Cluster.Spool().Message(it.Queue, it.ID)
	made := d.Release(ctx, it, targets, own)
	return func(as mail.ID) bool {
		if len(made) == 0 {
			return true
		}
		if is, there, _ := d.Cluster.Spool().Message(it.Queue, it.ID); there && len(is.To) == len(was.To) {
			as = 0 // it was refused
		}
		err := command.Do(context.WithoutCancel(ctx), d.Cluster, catalog.Keep{Of: as, Copies: made})
		if err != nil && as != 0 {
			d.Log.Warn("message released without a mirror copy, along with the rest of its batch", "id", it.ID.String(), "error", err)
		}
		return err == nil
	}
}

func (d *Desk) copiesOf(ctx context.Context, a spool.EnqueueFiltered, open func() (io.ReadCloser, error)) (made []catalog.Made) {
	limit := copyTime
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for i, t := range a.Enqueue.Targets {
		if !t.Queue.IsFetchable() {
			continue
		}
		for _, to := range byDomain(t.To) {
			m, err := d.Rows().Mirror(t.Queue.Login(), to[0].Address.Domain())
			if err != nil {
				d.copies.WithLabelValues("failed").Inc()
				d.Log.Error("message accepted without a mirror copy", "domain", string(to[0].Address.Domain()), "error", err)
			}
			if m == nil || d.Cluster.MayMirror() != nil {
				continue
			}
			head := catalog.Head{Envelope: a.Enqueue.Envelope, Size: a.Enqueue.Size}
			if head.Envelope.To = to; len(a.Copies) > i {
				head.Fields, head.Skip = a.Copies[i].PrependHeaders, a.Copies[i].SkipBytes
			}
			one, result := d.copyOf(ctx, m, &head, open)
			d.copies.WithLabelValues(result).Inc()
			one.Target = i
			made = append(made, one)
		}
	}
	return made
}

// byDomain puts recipients of one domain together.
func byDomain(all []mail.Recipient) (groups [][]mail.Recipient) {
	for _, r := range all {
		at := slices.IndexFunc(groups, func(g []mail.Recipient) bool { return g[0].Address.Domain() == r.Address.Domain() })
		if at < 0 {
			at, groups = len(groups), append(groups, nil)
		}
		groups[at] = append(groups[at], r)
	}
	return groups
}

// copyOf makes one, and names the result as the metric does.
func (d *Desk) copyOf(ctx context.Context, m *catalog.Mirror, head *catalog.Head, open func() (io.ReadCloser, error)) (catalog.Made, string) {
	c := catalog.Made{Ref: m.Ref(), Domain: m.Domain, Keep: m.Keep, Until: d.Cluster.Now().Add(m.Keep), Room: int64(d.cfg.Load().MaxBytes)}
	p, ok := d.parts.get(m.Key.ID)
	if !ok {
		return c, "no-key" // Warnings tell of it
	}
	if s, err := d.Rows().State(c.Ref); err == nil && !s.HasRoom(head.Size, c.Room) {
		return c, "no-room"
	}
	if ctx.Err() != nil {
		return c, "failed" // the one before has told why
	}
	p = p.from(catalog.HourOf(c.Until))
	c.Hour = p.Hour // a later one, where a clock was ahead
	text, err := open()
	if err == nil {
		defer text.Close()
		var sealed io.Reader
		if sealed, err = seal(m.Key.Public, &p, head, text); err == nil {
			c.Body, err = d.Cluster.StageCopy(ctx, sealed, class(head.Size+leastClass))
		}
	}
	if err != nil {
		d.Log.Warn("cannot create mirror copy; accepting the message without one", "domain", string(m.Domain), "error", err)
		return c, "failed"
	}
	return c, "made"
}
