package queuecmd

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
)

// undoActions maps an action in the audit log to the action that undoes it with --audit.
var undoActions = map[string]Action{"queue remove": RequeueAction, "queue bounce": RequeueAction, "queue hold": releaseAction}

// maxBatchGap is the longest interval between two audit records of one operation. Large operations run in batches,
// with one record for each.
const maxBatchGap = time.Minute

// undoAudit undoes the operation that the numbered audit record belongs to.
func undoAudit(a *cli.App, c *cobra.Command, action Action, req wire.Action, number uint64) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	rec, err := getAuditRecord(c.Context(), cl, number)
	if err != nil {
		return err
	}
	switch undo, ok := undoActions[rec.Action]; {
	case !ok:
		return cli.Usagef("audit record %d is %q, which this command cannot undo; see: bsmtpd audit list --object %q --values", number, rec.Action, rec.Object)
	case undo != action:
		return cli.Usagef("audit record %d is %q; undo it with \"bsmtpd queue %s --audit %[1]d\"", number, rec.Action, undo.Name)
	}
	if action == releaseAction && isQueueName(rec.Object) {
		// Release only the recorded hold. The queue may have been held again since, for another reason.
		q, err := cl.Queue(c.Context(), rec.Object)
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		if q.Hold == nil || q.Hold.By != rec.By || !q.Hold.At.Equal(rec.At) {
			return a.NoMatch("that hold on queue %s is no longer in effect; see: bsmtpd audit list --object %[1]s", rec.Object)
		}
		return actOnQueues(a, c, action, &req, []string{rec.Object})
	}
	first, last, err := operationRange(c.Context(), cl, &rec)
	if err != nil {
		return err
	}
	if first.Seq != last.Seq {
		a.Note("audit records %d to %d belong to one operation and are undone together", first.Seq, last.Seq)
	}
	req.Filter = &wire.Filter{}
	req.Undo = &wire.ActionRef{By: rec.By, Since: first.At, Until: last.At}
	var total wire.Progress
	if err := RunAction(a, c, action, req, &total, 0); err != nil {
		return err
	}
	err = PrintActionResult(a, c, action, &total, req.DryRun)
	if err == cli.ErrNoMatch {
		a.Note("nothing to undo: the operation was already undone, or its messages no longer exist")
	}
	return err
}

// getAuditRecord returns the audit record with the given number.
func getAuditRecord(ctx context.Context, cl *client.Client, number uint64) (wire.AuditRecord, error) {
	page := client.Page{After: strconv.FormatUint(number-1, 10), Limit: 1}
	for r, err := range cl.Audit(ctx, client.AuditFilter{Oldest: true}, page) {
		if err != nil {
			return r, err
		}
		if r.Seq == number {
			return r, nil
		}
	}
	return wire.AuditRecord{}, mail.Failf(mail.NotFound, "audit record %d does not exist or has expired; see: bsmtpd audit list", number)
}

// operationRange returns the first and last audit records of the batched operation that includes rec.
func operationRange(ctx context.Context, cl *client.Client, rec *wire.AuditRecord) (first, last wire.AuditRecord, err error) {
	first, last = *rec, *rec
	if operationKey(rec) == "" {
		return first, last, nil
	}
	page := client.Page{After: strconv.FormatUint(rec.Seq, 10)}
	for _, bound := range []struct {
		record *wire.AuditRecord
		oldest bool
	}{{&first, false}, {&last, true}} {
		for r, err := range cl.Audit(ctx, client.AuditFilter{Oldest: bound.oldest}, page) {
			if err != nil {
				return first, last, err
			}
			if r.At.Sub(bound.record.At).Abs() > maxBatchGap {
				break
			}
			if !overlapsUndo(rec, &r) {
				continue
			}
			if operationKey(&r) != operationKey(rec) {
				break
			}
			*bound.record = r
		}
	}
	return first, last, nil
}

// overlapsUndo reports whether undoing rec would also undo other if the time range included it. An undo selects
// messages by when and by whom they were removed or held, and bounced messages do not record by whom.
func overlapsUndo(rec, other *wire.AuditRecord) bool {
	return undoActions[other.Action] == undoActions[rec.Action] && (other.By == rec.By || other.Action == "queue bounce")
}

// operationKey returns the value that all audit records of one operation share. It returns "" for a record that
// must be undone alone, such as one for messages selected by ID: those records are indistinguishable even for
// unrelated operations.
func operationKey(r *wire.AuditRecord) string {
	selection := r.MessageSelection()
	if selection == "" {
		return ""
	}
	return strings.Join([]string{r.By, r.Action, r.Reason, selection}, "\x00")
}
