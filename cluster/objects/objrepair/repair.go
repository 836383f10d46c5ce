package objrepair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

const (
	// The removal of a message is repeated while a delivery session holds its queue.
	maxBusyAttempts = 60
	busyDelay       = 500 * time.Millisecond

	maxRefusals = 20 // warnings about messages that cannot be removed
)

// RepairOptions configures Job.Repair.
type RepairOptions struct {
	RestoreOptions // without backups, nothing is restored

	// Reclaim writes a missing marker again. It fails unless the cluster owns the store afterward.
	Reclaim func(context.Context) error

	RemoveLost bool   // move the messages that remain unreadable to the trash
	By         string // names the operator in the audit log
}

// Repair makes the store writable again, and then restores its damaged mail like Restore. Unless o.RemoveLost is set,
// the other damaged messages stay, and are readable again if their objects return. Damage to removed mail is accepted.
//
// If the store is readable but has another owner, Repair only restores, and then returns the error of o.Reclaim.
func (j Job) Repair(ctx context.Context, o RepairOptions) (r Restored, err error) {
	reader, err := j.begin(ctx)
	if err != nil {
		return r, err
	}
	wasUsable := reader.CheckAccess(ctx) == nil
	notOwner := o.Reclaim(ctx)
	if notOwner != nil && (mail.KindOf(notOwner) != mail.Conflict || !wasUsable) {
		return r, notOwner
	}
	if r, err = j.restore(ctx, reader, o.RestoreOptions); !wasUsable {
		r.Warnings = append(r.Warnings, "the store had no valid marker, and has a new one")
	}
	if err == nil {
		err = reader.CheckAccess(ctx) // the findings are void if the store has lost its marker again
	}
	if err == nil {
		err = j.finish(ctx, &r.Result, reader.Live, true)
	}
	if err != nil {
		return r, err
	}
	if notOwner == nil && o.RemoveLost {
		err = j.removeLost(ctx, &r, reader.Live, o.By)
		return r, err
	}
	return r, notOwner
}

// loss is a pack with unreadable chunks.
type loss struct {
	pack     body.PackNumber
	object   string
	reason   string
	accepted bool // its mark is objscan.DamageAccepted
	bodies   []body.ID
}

func (r *Result) add(f objscan.Finding) {
	if r.Add(f); len(f.Damaged) == 0 {
		return
	}
	l := loss{pack: f.Pack.Number, object: objscan.ObjectName(f.Pack), reason: f.Reason, accepted: f.Pack.Damage == objscan.DamageAccepted}
	for _, c := range f.Damaged {
		l.bodies = append(l.bodies, c.Body)
	}
	r.losses = append(r.losses, l)
}

// Damaged returns the number of damaged objects, without those whose damage is accepted.
func (r *Result) Damaged() (n int) {
	for _, l := range r.losses {
		if !l.accepted {
			n++
		}
	}
	return n
}

func (r *Result) lostBodies() (ids []body.ID) {
	for _, l := range r.losses {
		ids = append(ids, l.bodies...)
	}
	return ids
}

// finish updates the accepted damage, and lists the messages of the other damaged objects.
func (j Job) finish(ctx context.Context, r *Result, state body.Reader, accept bool) error {
	if err := j.updateAccepted(ctx, r, state, accept); err != nil {
		return err
	}
	accepted := map[string]bool{}
	for _, l := range r.losses {
		accepted[l.object] = l.accepted
	}
	if r.Damaged() == 0 {
		r.Report = objscan.Report{}
	}
	r.Omit(func(object string) bool { return accepted[object] })
	return r.FindMessages(state.R)
}

// updateAccepted withdraws the acceptance of damage that affects a message again, as after a requeue. If accept is
// set, it accepts the damage that affects only removed mail.
func (j Job) updateAccepted(ctx context.Context, r *Result, state body.Reader, accept bool) error {
	if !accept && r.Damaged() == len(r.losses) {
		return nil
	}
	var live []body.ID
	if err := lostmail.EachLive(state.R, r.lostBodies(), func(use spool.BodyUse) { live = append(live, use.Body) }); err != nil {
		return err
	}
	slices.Sort(live)
	for i := range r.losses {
		l := &r.losses[i]
		isNeeded := slices.ContainsFunc(l.bodies, func(id body.ID) bool { _, found := slices.BinarySearch(live, id); return found })
		mark := body.MarkPackDamaged{Pack: l.pack, Reason: l.reason}
		switch {
		case l.accepted && isNeeded:
		case !l.accepted && !isNeeded && accept:
			mark.Reason = objscan.DamageAccepted
		default:
			continue
		}
		if err := command.Do(ctx, j.Cluster, mark); err != nil {
			return err
		}
		l.accepted = !l.accepted
	}
	return nil
}

// removeLost moves the unreadable messages to the trash, and accepts their damage.
func (j Job) removeLost(ctx context.Context, r *Restored, state body.Reader, by string) error {
	var items []spool.Item
	if err := lostmail.EachLive(state.R, r.lostBodies(), func(use spool.BodyUse) { items = append(items, use.Item) }); err != nil {
		return err
	}
	refusals := 0
	for batch := range slices.Chunk(items, spool.MaxItems) {
		for attempt := 1; ; attempt++ {
			result, err := j.Cluster.Act(ctx, spool.Act{Action: spool.ActRemove, Items: batch, By: by, Reason: "lost in the object store"})
			if err != nil {
				return err
			}
			r.Removed += result.Done
			for _, reason := range result.Refused {
				if refusals++; refusals <= maxRefusals {
					r.Warnings = append(r.Warnings, "not removed: "+reason)
				}
			}
			if batch = result.Busy; len(batch) == 0 {
				break
			}
			if attempt == maxBusyAttempts {
				return mail.Fail(mail.Unavailable, fmt.Sprintf("queue %s is being delivered; try again", batch[0].Queue))
			}
			if err := host.Sleep(ctx, busyDelay); err != nil {
				return err
			}
		}
	}
	if err := j.Cluster.Barrier(ctx); err != nil {
		return err
	}
	return j.updateAccepted(ctx, &r.Result, state, true)
}
