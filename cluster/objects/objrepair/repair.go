package objrepair

import (
	"context"
	"fmt"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// NoBackupsAdvice is the way to remove lost mail although backups could not be searched.
const NoBackupsAdvice = `if those backups are permanently lost, run "bsmtpd objects repair --remove-lost --repo EMPTY_DIRECTORY"`

// acceptance says which damage no longer raises a warning.
type acceptance int

const (
	acceptNothing  acceptance = iota
	acceptRemoved             // damage to removed messages
	acceptUnlisted            // also damage to bodies without a message; see lostmail.EachUse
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
		err = j.finish(ctx, &r.Result, reader.Live, acceptRemoved)
	}
	if err != nil {
		return r, err
	}
	if r.unlisted > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("MailMirror copies or messages of an incoming account move are unreadable and cannot be listed (%d); "+
			"if such a move is in progress, cancel it at its source and start it again", r.unlisted))
	}
	switch {
	case notOwner != nil || !o.RemoveLost:
		return r, notOwner
	case r.lacksKey && r.Damaged() > 0:
		return r, mail.Fail(mail.Conflict, "nothing was removed, because a backup that was skipped for its missing key may have the mail; "+
			"give the server that key and try again; "+NoBackupsAdvice)
	}
	err = j.removeLost(ctx, &r, reader.Live, o.By)
	return r, err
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
func (j Job) finish(ctx context.Context, r *Result, state body.Reader, accept acceptance) error {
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

// updateAccepted withdraws the acceptance of damage that affects a message again, as after a requeue, and accepts
// the damage that accept covers.
func (j Job) updateAccepted(ctx context.Context, r *Result, state body.Reader, accept acceptance) error {
	if accept == acceptNothing && r.Damaged() == len(r.losses) {
		return nil
	}
	isLive := map[body.ID]bool{} // has no entry for a body without a message
	if err := lostmail.EachUse(state.R, r.lostBodies(), func(use spool.BodyUse) { isLive[use.Body] = isLive[use.Body] || !use.Removed }); err != nil {
		return err
	}
	unlisted := map[body.ID]bool{}
	for i := range r.losses {
		l := &r.losses[i]
		isNeeded := false
		for _, id := range l.bodies {
			live, hasMessage := isLive[id]
			if !hasMessage && !l.accepted && accept != acceptUnlisted {
				live, unlisted[id] = true, true
			}
			isNeeded = isNeeded || live
		}
		mark := body.MarkPackDamaged{Pack: l.pack, Reason: l.reason}
		switch {
		case l.accepted && isNeeded:
		case !l.accepted && !isNeeded && accept != acceptNothing:
			mark.Reason = objscan.DamageAccepted
		default:
			continue
		}
		if err := command.Do(ctx, j.Cluster, mark); err != nil {
			return err
		}
		l.accepted = !l.accepted
	}
	r.unlisted = len(unlisted)
	return nil
}
