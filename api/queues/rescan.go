package queues

import (
	"context"
	"errors"
	"fmt"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// rescanAction is the name of the action that checks waiting mail again. Unlike the others, it is not a spool.Action.
const rescanAction = "rescan"

// maxCleanIDs limits wire.Progress.CleanIDs to what one release accepts.
const maxCleanIDs = 10_000

// Rescanner checks waiting mail again. rescan.Rescanner implements it.
type Rescanner interface {
	Rescan(ctx context.Context, it spool.Item, by string, dryRun bool) (spool.RescanVerdict, error)
}

// checkRescan returns an error if the caller cannot request a rescan. Customers cannot, because they could keep the
// scanners busy.
func (h *ActionHandler) checkRescan(c endpoint.Caller) error {
	switch {
	case c.Account != "":
		return mail.Fail(mail.Denied, "only the provider can request a rescan")
	case h.Rescanner == nil:
		return mail.Fail(mail.Unavailable, "this node cannot rescan mail")
	}
	return nil
}

// rescanBatch rescans messages one at a time. A message that cannot be checked counts as failed, and stays as it is.
func (w *actionWorker) rescanBatch(items []spool.Item) error {
	if w.Rescanned == nil {
		w.Rescanned = &wire.RescanCounts{}
	}
	for _, item := range items {
		verdict, err := spool.Unchanged, spool.ErrInTransit
		if item.Queue != w.queueInUse {
			verdict, err = w.h.Rescanner.Rescan(w.ctx, item, w.cmd.By, w.DryRun)
		}
		switch {
		case w.ctx.Err() != nil:
			return w.abortError(w.ctx.Err())
		case mail.KindOf(err) == mail.NotFound:
			w.Rescanned.Skipped++
		case errors.Is(err, policy.ErrExempt):
			w.Rescanned.Skipped++
			w.Rescanned.Exempt++
		case errors.Is(err, policy.ErrVirusOnly):
			w.Done++
			w.Rescanned.VirusOnly++
		case err != nil:
			w.Fail(fmt.Sprintf("%s: %v", item.ID, err))
		default:
			w.countRescan(item.ID, verdict)
		}
		if errors.Is(err, spool.ErrInTransit) { // do not wait for it again
			w.queueInUse = item.Queue
		}
		if err := w.SendIfDue(); err != nil {
			return err
		}
	}
	return nil
}

func (w *actionWorker) countRescan(id mail.ID, v spool.RescanVerdict) {
	w.Done++
	switch v {
	case spool.FoundSpam:
		w.Rescanned.Spam++
	case spool.FoundNotSpam:
		w.Rescanned.NotSpam++
	case spool.FoundVirus:
		w.Rescanned.Viruses++
	case spool.FoundClean:
		w.Rescanned.Clean++
		if len(w.CleanIDs) < maxCleanIDs {
			w.CleanIDs = append(w.CleanIDs, id.String())
		}
	}
}
