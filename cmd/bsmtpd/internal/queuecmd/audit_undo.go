package queuecmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
)

// undoActions is what "queue VERB --audit" can take back, by the action in the audit.
var undoActions = map[string]Action{"queue remove": RequeueAction, "queue bounce": RequeueAction, "queue hold": releaseAction}

// maxBatchGap is the longest between two lines of one deed: many messages are done in batches, with a
// line for each.
const maxBatchGap = time.Minute

// undoAudit takes back what a line of the audit tells.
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
		// Somebody may have held it again since, for a reason of his own.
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
	req.Undo = &wire.Deed{By: rec.By, Since: first.At, Until: last.At}
	var total wire.Progress
	if err := RunAction(a, c, action, req, &total, 0); err != nil {
		return err
	}
	err = PrintActionResult(a, action, &total, req.DryRun)
	if err == cli.ErrNoMatch {
		a.Note("nothing to undo: the operation was already undone, or its messages no longer exist")
	}
	return err
}

// getAuditRecord reads one line.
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
	return wire.AuditRecord{}, mail.Fail(mail.NotFound, fmt.Sprintf("audit record %d does not exist or has expired; see: bsmtpd audit list", number))
}

// operationRange gives the first and the last line of what somebody did at once.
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

// overlapsUndo reports whether what another line tells would be undone, too, if its time were among that of rec:
// mail is found by when and by whom it was removed or held, and returned mail does not say by whom.
func overlapsUndo(rec, other *wire.AuditRecord) bool {
	return undoActions[other.Action] == undoActions[rec.Action] && (other.By == rec.By || other.Action == "queue bounce")
}

// operationKey is what the lines of one deed have in common; empty for a line that stands alone, as one about messages
// that were named by ID does: two of these look alike, whatever they were about.
func operationKey(r *wire.AuditRecord) string {
	n, selection, _ := strings.Cut(r.Object, " ")
	if _, err := strconv.Atoi(n); err != nil || !strings.HasPrefix(selection, "messages of ") {
		return ""
	}
	return strings.Join([]string{r.By, r.Action, r.Reason, selection}, "\x00")
}
