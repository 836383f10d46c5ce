package objrepair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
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

// removeLost moves the unreadable messages to the trash, and accepts their damage. An account that is closed for a move
// cannot change, so its messages stay, and are reported as an error after all others have been removed.
func (j Job) removeLost(ctx context.Context, r *Restored, state body.Reader, by string) error {
	items, closed, err := findRemovable(state.R, r.lostBodies())
	if err != nil {
		return err
	}
	if err := j.remove(ctx, r, items, by); err != nil {
		return err
	}
	if err := j.Cluster.Barrier(ctx); err != nil {
		return err
	}
	if err := j.updateAccepted(ctx, &r.Result, state, acceptUnlisted); err != nil {
		return err
	}
	if closed != "" {
		return errClosed(state.R, closed)
	}
	return nil
}

// findRemovable returns the messages that have one of the bodies, without those of closed logins. closed is the first
// such login, or "".
func findRemovable(state kv.Reader, bodies []body.ID) (items []spool.Item, closed mail.Login, err error) {
	var moveErr error
	err = lostmail.EachUse(state, bodies, func(use spool.BodyUse) {
		if use.Removed {
			return
		}
		login := use.Queue.Login()
		switch skip, err := isClosed(state, login); {
		case err != nil:
			moveErr = cmp.Or(moveErr, err)
		case skip:
			closed = cmp.Or(closed, login)
		default:
			items = append(items, use.Item)
		}
	})
	return items, closed, cmp.Or(err, moveErr)
}

// isClosed reports whether a move keeps all mail of a login from changing. Mail that awaits forwarding can be removed,
// and must be if it is lost, because it keeps the forwarding from ending.
func isClosed(state kv.Reader, login mail.Login) (bool, error) {
	moveState, err := directory.Reader{R: state}.MoveState(login)
	if err != nil {
		return false, err
	}
	if moveState != directory.MoveClosed {
		return false, nil
	}
	o, err := move.Reader{R: state}.Covering(login)
	return !o.IsForwarding(), err
}

// errClosed returns the error for the lost mail of a closed login.
func errClosed(state kv.Reader, login mail.Login) error {
	account, err := directory.Reader{R: state}.MovesWith(login)
	if err != nil {
		return err
	}
	in, err := move.Reader{R: state}.Staged(account)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("the lost mail of accounts that are being moved, such as %s, was not removed; %s", account, closedAdvice(account, in))
	return mail.Fail(mail.Limit, text).WithCode(mail.CodeAccountMoving)
}

// closedAdvice says what to do about the lost mail of a closed account. in is its incoming move, or nil. The operator
// must not wait for that move, which would open the damaged copy, and later delete the source's.
func closedAdvice(account mail.Login, in *move.Incoming) string {
	command := func(flags string) string { return fmt.Sprintf(`"bsmtpd account move %s %s"`, account, flags) }
	if in == nil || in.Phase != move.Staging {
		return "see " + command("--status") + ", and repeat the repair when the move has ended"
	}
	cancel := command("--cancel")
	ifGone := cancel + " here"
	if in.Imported {
		cancel = command("--cancel --force")
		ifGone = command("--end-forwarding --force") + " here, repeat the repair"
	}
	return fmt.Sprintf("if the source still has the account's mail, run %s here, which deletes this copy, and move the account again; "+
		"if the source is gone or has deleted the account, run %s, and restore the account from a backup of the source", cancel, ifGone)
}

// remove moves messages to the trash, and records the outcome in r.
func (j Job) remove(ctx context.Context, r *Restored, items []spool.Item, by string) error {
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
				return mail.Failf(mail.Unavailable, "queue %s is being delivered; try again", batch[0].Queue)
			}
			if err := host.Sleep(ctx, busyDelay); err != nil {
				return err
			}
		}
	}
	return nil
}
