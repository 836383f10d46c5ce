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

// undoes is what "queue VERB --audit" can take back, by the action in the audit.
var undoes = map[string]Verb{"queue remove": RequeueVerb, "queue bounce": RequeueVerb, "queue hold": releaseVerb}

// deedPause is the longest between two lines of one deed: many messages are done in batches, with a
// line for each.
const deedPause = time.Minute

// undoAudit takes back what a line of the audit tells.
func undoAudit(a *cli.App, c *cobra.Command, v Verb, act wire.Action, number uint64) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	rec, err := auditLine(c.Context(), cl, number)
	if err != nil {
		return err
	}
	switch back, ok := undoes[rec.Action]; {
	case !ok:
		return cli.Usagef("audit record %d is %q, which this command cannot undo; see: bsmtpd audit list --object %q --values", number, rec.Action, rec.Object)
	case back != v:
		return cli.Usagef("audit record %d is %q; undo it with \"bsmtpd queue %s --audit %[1]d\"", number, rec.Action, back.Name)
	}
	if v == releaseVerb && isQueue(rec.Object) {
		// Somebody may have held it again since, for a reason of his own.
		q, err := cl.Queue(c.Context(), rec.Object)
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		if q.Hold == nil || q.Hold.By != rec.By || !q.Hold.At.Equal(rec.At) {
			return a.NoMatch("that hold on queue %s is no longer in effect; see: bsmtpd audit list --object %[1]s", rec.Object)
		}
		return actOnQueues(a, c, v, &act, []string{rec.Object})
	}
	first, last, err := wholeDeed(c.Context(), cl, &rec)
	if err != nil {
		return err
	}
	if first.Seq != last.Seq {
		a.Note("audit records %d to %d belong to one operation and are undone together", first.Seq, last.Seq)
	}
	act.Filter = &wire.Filter{}
	act.Undo = &wire.Deed{By: rec.By, Since: first.At, Until: last.At}
	var total wire.Progress
	if err := Act(a, c, v, act, &total, 0); err != nil {
		return err
	}
	err = PrintActionResult(a, v, &total, act.DryRun)
	if err == cli.ErrNoMatch {
		a.Note("nothing to undo: the operation was already undone, or its messages no longer exist")
	}
	return err
}

// auditLine reads one line.
func auditLine(ctx context.Context, cl *client.Client, number uint64) (wire.AuditRecord, error) {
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

// wholeDeed gives the first and the last line of what somebody did at once.
func wholeDeed(ctx context.Context, cl *client.Client, rec *wire.AuditRecord) (first, last wire.AuditRecord, err error) {
	first, last = *rec, *rec
	if deedOf(rec) == "" {
		return first, last, nil
	}
	page := client.Page{After: strconv.FormatUint(rec.Seq, 10)}
	for _, end := range []struct {
		at     *wire.AuditRecord
		oldest bool
	}{{&first, false}, {&last, true}} {
		for r, err := range cl.Audit(ctx, client.AuditFilter{Oldest: end.oldest}, page) {
			if err != nil {
				return first, last, err
			}
			if r.At.Sub(end.at.At).Abs() > deedPause {
				break
			}
			if !disturbs(rec, &r) {
				continue
			}
			if deedOf(&r) != deedOf(rec) {
				break
			}
			*end.at = r
		}
	}
	return first, last, nil
}

// disturbs reports whether what another line tells would be undone, too, if its time were among that of rec:
// mail is found by when and by whom it was removed or held, and returned mail does not say by whom.
func disturbs(rec, other *wire.AuditRecord) bool {
	return undoes[other.Action] == undoes[rec.Action] && (other.By == rec.By || other.Action == "queue bounce")
}

// deedOf is what the lines of one deed have in common; empty for a line that stands alone, as one about messages
// that were named by ID does: two of these look alike, whatever they were about.
func deedOf(r *wire.AuditRecord) string {
	n, what, _ := strings.Cut(r.Object, " ")
	if _, err := strconv.Atoi(n); err != nil || !strings.HasPrefix(what, "messages of ") {
		return ""
	}
	return strings.Join([]string{r.By, r.Action, r.Reason, what}, "\x00")
}
