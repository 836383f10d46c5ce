package queuecmd

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// QueueCommand returns "bsmtpd queue".
func QueueCommand(a *cli.App) *cobra.Command {
	return cli.Group("queue", "Inspect and manage the mail queues",
		`There are three kinds of queue:

  account/LOGIN  mail awaiting delivery to the customer's server
  mailbox/LOGIN  mail stored for the customer to fetch, not delivered to their server
  out/DOMAIN     outbound mail for a remote domain

For quarantined mail, use --state quarantine or "bsmtpd quarantine".`,
		queueSummary(a), queueList(a), queueSearch(a), queueShow(a), queueExport(a),
		queueAction(a, HoldAction), queueAction(a, releaseAction), queueAction(a, RetryAction),
		queueAction(a, RequeueAction), queueAction(a, BounceAction), queueAction(a, RemoveAction), queueAction(a, PurgeAction),
		queueAction(a, rescanAction))
}

func queueList(a *cli.App) *cobra.Command {
	var f FilterFlags
	var idsOnly bool
	var limit int
	c := &cobra.Command{
		Use:   "list",
		Short: "List messages by queue, in order of arrival",
		Long: `List messages, grouped by queue and last delay reason. TRIES is the number of times a
message was deferred, or the number of consecutive failures to reach its destination
server, whichever is higher.

The list includes the mail stored in mailboxes. --state queued lists only the mail that
awaits delivery (active, deferred or on hold), like postqueue. The sender of a bounce is
MAILER-DAEMON. Imported or uploaded mail has no envelope, so its sender is "unknown" and
its recipient LOGIN@stored.invalid.

With -o json, each line is an object with the fields of "postqueue -j", plus account,
queue, attempts, failures and next_attempt.`,
		Example: `  bsmtpd queue list --state queued
  bsmtpd queue list --account jansen
  bsmtpd queue list --account jansen --sent
  bsmtpd queue list --state queued -o json | jq -r .queue_id | bsmtpd queue hold -`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			n, err := listMessages(c.Context(), a, &f, idsOnly, limit)
			switch {
			case err != nil || n > 0 || a.JSON() || idsOnly:
			case f.IsEmpty():
				a.Note("no queued messages")
			default:
				a.Note("no matching messages")
				f.NoteEnvelopeOnly(a)
			}
			return err
		},
	}
	f.addTo(c)
	c.Flags().BoolVarP(&idsOnly, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of results (0 for all)")
	return c
}

func queueSearch(a *cli.App) *cobra.Command {
	var f FilterFlags
	var idsOnly bool
	var limit int
	c := &cobra.Command{
		Use:   "search [ID...]",
		Short: "Search for messages by account, sender, recipient, age, size or state",
		Long: `Search for messages that match all given conditions. A search by ID includes the
quarantine and the trash (removed mail that can still be restored).

-q prints one queue ID per line, for piping to commands that accept "-". A message in
several queues is printed once per queue. An action on an ID changes all queued copies of
the message, even if the search did not list them.

Exit code 3 means that nothing matched.`,
		Example: `  bsmtpd queue search --sender @spam.example --older 4h
  bsmtpd queue search 000000000S002
  bsmtpd queue search --account jansen --larger 5MiB -q
  bsmtpd queue search --sender "*newsletter*" --state deferred -o json`,
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case len(args) > 0 && !f.IsEmpty():
				return cli.Usagef("select messages by ID or with flags, not both")
			case len(args) > 0:
				return listByID(c.Context(), a, args, idsOnly)
			case f.IsEmpty():
				return cli.Usagef("specify a condition, such as --account LOGIN; \"bsmtpd queue list\" shows all messages")
			}
			n, err := listMessages(c.Context(), a, &f, idsOnly, limit)
			if err == nil && n == 0 {
				defer f.NoteEnvelopeOnly(a)
				return a.NoMatch("no matching messages")
			}
			return err
		},
	}
	f.addTo(c)
	c.Flags().BoolVarP(&idsOnly, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of results (0 for all)")
	return c
}

// listMessages prints the messages that match f and returns their number. A positive limit caps the rows.
func listMessages(ctx context.Context, a *cli.App, f *FilterFlags, idsOnly bool, limit int) (int, error) {
	filter, err := f.Filter(a)
	if err != nil {
		return 0, err
	}
	cl, err := a.Client()
	if err != nil {
		return 0, err
	}
	page, more := cli.PageFor(limit), false
	defer func() { a.NoteMore(more) }()
	if a.JSON() && !idsOnly {
		return copyJSONLines(a, cli.Take(cl.MessageLines(ctx, filter, page), limit, &more))
	}
	return printMessages(a, cli.Take(cl.Messages(ctx, filter, page), limit, &more), idsOnly)
}

// listByID prints the queue entries of the messages with the given IDs.
func listByID(ctx context.Context, a *cli.App, ids []string, idsOnly bool) error {
	for _, id := range ids {
		if _, err := mail.ParseID(id); err != nil {
			return cli.Usagef("%v", err)
		}
	}
	cl, err := a.Client()
	if err != nil {
		return err
	}
	_, err = printMessages(a, func(yield func(wire.QueueRow, error) bool) {
		for _, id := range ids {
			m, err := cl.Message(ctx, id)
			if err != nil {
				yield(wire.QueueRow{}, err)
				return
			}
			for i := range m.Rows {
				if !yield(m.Rows[i].QueueRow, nil) {
					return
				}
			}
		}
	}, idsOnly)
	return err
}

// printMessages prints rows in the selected output format and returns their number.
func printMessages(a *cli.App, rows iter.Seq2[wire.QueueRow, error], idsOnly bool) (int, error) {
	n, now := 0, time.Now()
	// In text output, the queue and delay reason are printed above each group of rows instead of in every row.
	columns := []string{"ID", "STATE", ">SIZE", ">AGE", "~SENDER", "~RECIPIENT", ">TRIES", "NEXT"}
	if a.CSV() {
		columns = append(columns, "QUEUE", "LAST SAID")
	}
	t := a.Table(columns...)
	var queue, groupReason string
	for r, err := range rows {
		if err != nil {
			return n, err
		}
		n++
		if idsOnly {
			if _, err := fmt.Fprintln(a.Out, r.QueueID); err != nil {
				return n, err
			}
			continue
		}
		if a.JSON() {
			if err := a.PrintJSON(r); err != nil {
				return n, err
			}
			continue
		}
		delayed := firstDelayed(r.Recipients)
		reason := delayed.DelayReason
		if !a.CSV() && (n == 1 || r.Queue != queue || reason != groupReason) {
			queue, groupReason = r.Queue, reason
			title := queue
			if when := formatEarliestBounce(now, delayed); when != "" {
				title += " (the first can bounce " + when + ")"
			}
			t.Title(strings.TrimSuffix(title+": "+groupReason, ": "))
		}
		cells := []string{r.QueueID, r.QueueName, a.Size(r.MessageSize), a.Age(now, output.UnixTime(r.ArrivalTime)), r.Sender, a.Recipients(RecipientAddresses(r.Recipients)),
			strconv.Itoa(max(r.Attempts, r.Failures)), formatNextAttempt(now, &r)}
		if a.CSV() {
			cells[len(cells)-1] = output.Timestamp(output.UnixTime(r.NextAttempt))
			cells = append(cells, r.Queue, reason)
		}
		t.Row(cells...)
		if t.Err != nil {
			return n, t.Err // for example, a closed pipe
		}
	}
	return n, t.Flush()
}

// copyJSONLines writes the server's JSON lines without decoding them, and returns their number.
func copyJSONLines(a *cli.App, lines iter.Seq2[[]byte, error]) (n int, err error) {
	for line, err := range lines {
		if err != nil {
			return n, err
		}
		n++
		if _, err := a.Out.Write(append(line, '\n')); err != nil {
			return n, err
		}
	}
	return n, nil
}

// formatNextAttempt returns the time until a message's next delivery attempt. It returns "now" during a delivery,
// because NextAttempt is then only the fallback time in case the session never reports a result.
func formatNextAttempt(now time.Time, r *wire.QueueRow) string {
	if r.QueueName == wire.StateActive {
		return "now"
	}
	return output.TimeLeft(now, output.UnixTime(r.NextAttempt))
}

// RecipientAddresses returns the addresses of the recipients.
func RecipientAddresses(to []wire.Recipient) (addrs []string) {
	for _, r := range to {
		addrs = append(addrs, r.Address)
	}
	return addrs
}

// firstDelayed returns the first recipient that has a delay reason, or the zero Recipient.
func firstDelayed(to []wire.Recipient) wire.Recipient {
	for _, r := range to {
		if r.DelayReason != "" {
			return r
		}
	}
	return wire.Recipient{}
}

// formatEarliestBounce says when a rejected recipient can bounce. It returns "" for any other.
func formatEarliestBounce(now time.Time, r wire.Recipient) string {
	if at := output.UnixTime(r.EarliestBounce); at.After(now) {
		return output.TimeLeft(now, at)
	}
	if r.EarliestBounce != 0 {
		return "at a retry after other mail is accepted"
	}
	return ""
}

func queueShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show {ID | QUEUE}...",
		Short: "Show the details of messages or queues",
		Example: `  bsmtpd queue show 000000000S002
  bsmtpd queue show account/jansen`,
		Args: cli.OneOrMoreArgs("ID or QUEUE"),
		RunE: a.WithClient(func(c *cobra.Command, ids []string, cl *client.Client) error {
			for i, id := range ids {
				if i > 0 && !a.JSON() {
					a.Println()
				}
				if err := showQueueOrMessage(c.Context(), a, cl, id); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// showQueueOrMessage shows a queue if name contains a slash, and a message otherwise.
func showQueueOrMessage(ctx context.Context, a *cli.App, cl *client.Client, name string) error {
	if strings.Contains(name, "/") {
		q, err := cl.Queue(ctx, name)
		switch {
		case err != nil:
			return err
		case a.JSON():
			return a.PrintJSON(q)
		}
		return showQueue(a, &q)
	}
	if _, err := mail.ParseID(name); err != nil {
		return cli.Usagef("%v", err)
	}
	m, err := cl.Message(ctx, name)
	switch {
	case err != nil:
		return err
	case a.JSON():
		return a.PrintJSON(m)
	}
	return showMessage(a, m)
}

func showMessage(a *cli.App, m wire.Message) error {
	now := time.Now()
	for i := range m.Rows {
		r := &m.Rows[i]
		if i > 0 {
			a.Println()
		}
		p := a.Sheet()
		p.Line("ID", r.QueueID)
		p.Line("queue", r.Queue)
		p.Line("state", r.QueueName)
		p.Line("sender", r.Sender)
		for _, to := range r.Recipients {
			p.Line("recipient", to.Address)
			p.Line(p.Label("  delay reason", "  last said"), to.DelayReason)
			p.Line("  can bounce", formatEarliestBounce(now, to))
		}
		p.Line("size", output.Size(r.MessageSize))
		p.Line("arrived", output.Since(now, r.Arrived))
		p.Line("attempts", r.Tries())
		p.Line("next attempt", formatNextAttempt(now, &r.QueueRow))
		p.Line("not before", output.Until(now, r.RetryAt))
		p.Line("expires", output.Until(now, r.Expires))
		p.Line("held", formatHold(now, r.Hold))
		if r.Hold != nil {
			p.Line("virus", r.Hold.Virus)
		}
		showRemoved(p, now, r)
		p.Line("ENVID", r.EnvID)
		p.Line("RET", r.Return)
		if err := p.Flush(); err != nil {
			return err
		}
	}
	for _, q := range m.Queues {
		a.Println()
		if err := showQueue(a, q); err != nil {
			return err
		}
	}
	return nil
}

// showRemoved adds how a message got into the trash and the command that restores it. It does nothing for other
// messages.
func showRemoved(p *output.Sheet, now time.Time, r *wire.MessageInfo) {
	switch {
	case r.Removed == nil:
		return
	case r.QueueName == wire.StateDeleted:
		p.Line("deleted", "by "+r.Removed.By+" at "+output.Timestamp(r.Removed.At))
		p.Line("kept until", output.Until(now, r.Removed.Until))
		p.Line("  restore", "bsmtpd queue requeue --deleted "+r.QueueID)
		return
	case len(r.Returned) > 0:
		p.Line(p.Label("bounced", "returned"), "at "+output.Timestamp(r.Removed.At))
	default:
		removal := *r.Removed
		removal.Until = time.Time{}
		p.Line("removed", formatHold(now, &removal))
	}
	p.Line("kept until", output.Until(now, r.Removed.Until))
	p.Line(p.Label("  restore", "  bring back"), "bsmtpd queue requeue "+r.QueueID)
}

// showQueue prints the status of a queue.
func showQueue(a *cli.App, q *wire.QueueSummary) error {
	now := time.Now()
	p := a.Sheet()
	p.Line("queue", q.Queue)
	label := p.Label("queued", "waiting")
	if isMailbox(q.Queue) {
		label = "stored"
	}
	p.Line(label, fmt.Sprintf("%s, %s", output.Plural(q.Messages, "message"), output.Size(q.Bytes)))
	if q.QuotaBytes > 0 {
		p.Line("quota", fmt.Sprintf("%.0f%% of %s used", q.QuotaPercent, output.Size(q.QuotaBytes)))
	}
	p.Line("next attempt", strings.TrimSpace(output.TimeLeft(now, q.NextAttempt)+" "+output.Parenthesize(q.NextCause)))
	p.Line(p.Label("active on", "at work now"), q.Active)
	if q.Active != "" && q.Failing {
		p.Line(p.Label("  warning", "  but"), FormatFailure(&wire.Failing{Times: q.Failures, Since: q.FailingSince()}))
	}
	p.Line("last attempt", strings.TrimSpace(output.Since(now, q.LastAttempt)+" "+output.Parenthesize(q.LastCause)))
	p.Line("  outcome", cmp.Or(outcomeLabels[q.LastOutcome], q.LastOutcome))
	p.Line("  server", q.LastRemote)
	p.Line(p.Label("  response", "  said"), q.LastWords)
	if q.Refuses != "" {
		p.Line(p.Label("rejecting", "refuses"), "all mail since "+output.Since(now, q.RefusesSince))
		p.Line(p.Label("  response", "  said"), q.RefusesWords)
		if login, isAccount := strings.CutPrefix(q.Queue, "account/"); isAccount {
			p.Line(p.Label("  next step", "  what to do"), "bsmtpd account explain "+login)
		}
	}
	p.Line("failures", output.Nonzero(int64(q.Failures)))
	p.Line("last success", output.Since(now, q.LastSuccess))
	p.Line("last login", output.Since(now, q.LastLogin))
	p.Line("debounced", output.Nonzero(q.Debounced))
	p.Line("held", formatHold(now, q.Hold))
	p.Line(p.Label("held messages", "held alone"), output.Nonzero(q.HeldMessages))
	p.Line("suspended by", q.Suspended)
	return p.Flush()
}

func formatHold(now time.Time, h *wire.Hold) string {
	if h == nil {
		return ""
	}
	text := "by " + h.By + " at " + output.Timestamp(h.At)
	if h.Reason != "" {
		text += ": " + h.Reason
	}
	if !h.Until.IsZero() {
		text += ", until " + output.Until(now, h.Until)
	}
	return text
}
