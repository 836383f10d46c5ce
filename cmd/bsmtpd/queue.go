package main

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
	"bsmtpd/mail"
)

func queueCommand(a *app) *cobra.Command {
	return group("queue", "Inspect and manage the mail queues",
		`There are three kinds of queue:

  account/LOGIN  mail awaiting delivery to the customer's server
  mailbox/LOGIN  mail stored for the customer to fetch, not delivered to their server
  out/DOMAIN     outbound mail for a remote domain

For quarantined mail, use --state quarantine or "bsmtpd quarantine".`,
		queueSummary(a), queueList(a), queueSearch(a), queueShow(a),
		queueAct(a, holdVerb), queueAct(a, releaseVerb), queueAct(a, retryVerb),
		queueAct(a, requeueVerb), queueAct(a, bounceVerb), queueAct(a, removeVerb), queueAct(a, purgeVerb))
}

func queueList(a *app) *cobra.Command {
	var f filterFlags
	var ids bool
	var limit int
	c := &cobra.Command{
		Use:   "list",
		Short: "List messages by queue, in order of arrival",
		Long: `List messages, grouped by queue and last delay reason. TRIES is the number of times a
message was deferred, or the number of consecutive failures to reach its destination
server, whichever is higher.

With -o json, each line is an object with the fields of "postqueue -j", plus account,
queue, attempts, failures and next_attempt.`,
		Example: `  bsmtpd queue list
  bsmtpd queue list --account jansen
  bsmtpd queue list -o json | jq -r .queue_id`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			n, err := a.listMessages(c.Context(), &f, ids, limit)
			if err == nil && n == 0 && !a.json() && !ids {
				a.note("no queued messages")
			}
			return err
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&ids, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of results (0 for all)")
	return c
}

func queueSearch(a *app) *cobra.Command {
	var f filterFlags
	var ids bool
	var limit int
	c := &cobra.Command{
		Use:   "search [ID...]",
		Short: "Search for messages by account, sender, recipient, age, size or state",
		Long: `Search for messages that match all given conditions. A search by ID includes the
quarantine and the trash (removed mail that can still be restored).

-q prints one queue ID per line, for piping to commands that accept "-". A message in
several queues is printed once per queue. Exit code 3 means that nothing matched.`,
		Example: `  bsmtpd queue search --sender @spam.example --older 4h
  bsmtpd queue search 000000000S002
  bsmtpd queue search --account jansen --larger 5MiB -q | bsmtpd queue hold -
  bsmtpd queue search --sender "*newsletter*" --state deferred -o json`,
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case len(args) > 0 && f != (filterFlags{}):
				return usagef("select messages by ID or with flags, not both")
			case len(args) > 0:
				return a.findIDs(c.Context(), args, ids)
			case f == (filterFlags{}):
				return usagef("specify a condition, such as --account LOGIN; \"bsmtpd queue list\" shows all messages")
			}
			n, err := a.listMessages(c.Context(), &f, ids, limit)
			if err == nil && n == 0 {
				return a.nothing("no matching messages")
			}
			return err
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&ids, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of results (0 for all)")
	return c
}

// listMessages writes what a filter matches, at most limit rows, and counts it.
func (a *app) listMessages(ctx context.Context, f *filterFlags, idsOnly bool, limit int) (int, error) {
	filter, err := f.filter()
	if err != nil {
		return 0, err
	}
	cl, err := a.client()
	if err != nil {
		return 0, err
	}
	page := client.Page{Limit: max(0, limit)}
	if a.json() && !idsOnly {
		return a.passOn(cl.MessageLines(ctx, filter, page))
	}
	return a.tell(cl.Messages(ctx, filter, page), idsOnly)
}

// findIDs tells where messages stand.
func (a *app) findIDs(ctx context.Context, ids []string, idsOnly bool) error {
	for _, id := range ids {
		if _, err := mail.ParseID(id); err != nil {
			return usagef("%v", err)
		}
	}
	cl, err := a.client()
	if err != nil {
		return err
	}
	_, err = a.tell(func(yield func(wire.QueueRow, error) bool) {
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

// tell writes rows for people, or with -o json as they are, and counts them.
func (a *app) tell(rows iter.Seq2[wire.QueueRow, error], idsOnly bool) (int, error) {
	n, now := 0, time.Now()
	// What messages of a queue have in common stands above them, not in each row.
	columns := []string{"ID", "STATE", ">SIZE", ">AGE", "~SENDER", "~RECIPIENT", ">TRIES", "NEXT"}
	if a.csv() {
		columns = append(columns, "QUEUE", "LAST SAID")
	}
	t := a.table(columns...)
	var queue, why string
	var stored int64
	defer func() { a.noteStoredIDs(stored) }()
	for r, err := range rows {
		if err != nil {
			return n, err
		}
		n++
		if idsOnly {
			if r.QueueName == wire.StateMailbox {
				stored++
			}
			if _, err := fmt.Fprintln(a.out, r.QueueID); err != nil {
				return n, err
			}
			continue
		}
		if a.json() {
			if err := a.line(r); err != nil {
				return n, err
			}
			continue
		}
		said := reason(r.Recipients)
		if !a.csv() && (n == 1 || r.Queue != queue || said != why) {
			queue, why = r.Queue, said
			t.title(strings.TrimSuffix(queue+": "+why, ": "))
		}
		cells := []string{r.QueueID, r.QueueName, a.size(r.MessageSize), a.age(now, unixTime(r.ArrivalTime)), r.Sender, a.named(addressesOf(r.Recipients)),
			strconv.Itoa(max(r.Attempts, r.Failures)), nextAttempt(now, &r)}
		if a.csv() {
			cells[len(cells)-1] = moment(unixTime(r.NextAttempt))
			cells = append(cells, r.Queue, said)
		}
		t.row(cells...)
		if t.err != nil {
			return n, t.err // whoever read it has gone
		}
	}
	return n, t.end()
}

// passOn writes JSON lines as they come, and counts them.
func (a *app) passOn(lines iter.Seq2[[]byte, error]) (n int, err error) {
	for line, err := range lines {
		if err != nil {
			return n, err
		}
		n++
		if _, err := a.out.Write(append(line, '\n')); err != nil {
			return n, err
		}
	}
	return n, nil
}

// nextAttempt is when a message is tried. While a session is at work its row has the
// time at which the queue comes back if nothing is heard of that session again.
func nextAttempt(now time.Time, r *wire.QueueRow) string {
	if r.QueueName == wire.StateActive {
		return "now"
	}
	return in(now, unixTime(r.NextAttempt))
}

func addressesOf(to []wire.Recipient) (all []string) {
	for _, r := range to {
		all = append(all, r.Address)
	}
	return all
}

// reason is the first delay reason.
func reason(to []wire.Recipient) string {
	for _, r := range to {
		if r.DelayReason != "" {
			return r.DelayReason
		}
	}
	return ""
}

func queueShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "show {ID | QUEUE}...",
		Short: "Show the details of messages or queues",
		Example: `  bsmtpd queue show 000000000S002
  bsmtpd queue show account/jansen`,
		Args: atLeast("ID or QUEUE"),
		RunE: func(c *cobra.Command, ids []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			for i, id := range ids {
				if i > 0 && !a.json() {
					fmt.Fprintln(a.out)
				}
				if err := a.showOne(c.Context(), cl, id); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// showOne shows a queue where the name has a slash, else a message.
func (a *app) showOne(ctx context.Context, cl *client.Client, name string) error {
	if strings.Contains(name, "/") {
		q, err := cl.Queue(ctx, name)
		switch {
		case err != nil:
			return err
		case a.json():
			return a.line(q)
		}
		return a.showQueue(&q)
	}
	if _, err := mail.ParseID(name); err != nil {
		return usagef("%v", err)
	}
	m, err := cl.Message(ctx, name)
	switch {
	case err != nil:
		return err
	case a.json():
		return a.line(m)
	}
	return a.showMessage(m)
}

func (a *app) showMessage(m wire.Message) error {
	now := time.Now()
	for i := range m.Rows {
		r := &m.Rows[i]
		if i > 0 {
			fmt.Fprintln(a.out)
		}
		p := a.sheet()
		p.line("ID", r.QueueID)
		p.line("queue", r.Queue)
		p.line("state", r.QueueName)
		p.line("sender", r.Sender)
		for _, to := range r.Recipients {
			p.line("recipient", to.Address)
			p.line(p.label("  delay reason", "  last said"), to.DelayReason)
		}
		p.line("size", size(r.MessageSize))
		p.line("arrived", since(now, r.Arrived))
		p.line("attempts", r.Tries())
		p.line("next attempt", nextAttempt(now, &r.QueueRow))
		p.line("not before", until(now, r.RetryAt))
		p.line("expires", until(now, r.Expires))
		p.line("held", holdText(now, r.Hold))
		showRemoved(p, now, r)
		p.line("ENVID", r.EnvID)
		p.line("RET", r.Return)
		if err := p.end(); err != nil {
			return err
		}
	}
	for _, q := range m.Queues {
		fmt.Fprintln(a.out)
		if err := a.showQueue(q); err != nil {
			return err
		}
	}
	return nil
}

// showRemoved tells what became of a message in the trash, and how to bring it back.
func showRemoved(p *sheet, now time.Time, r *wire.MessageInfo) {
	switch {
	case r.Removed == nil:
		return
	case r.QueueName == wire.StateDeleted:
		p.line("deleted", "by "+r.Removed.By+" at "+moment(r.Removed.At))
		p.line("kept until", until(now, r.Removed.Until))
		p.line("  restore", "bsmtpd queue requeue --deleted "+r.QueueID)
		return
	case len(r.Returned) > 0:
		p.line(p.label("bounced", "returned"), "at "+moment(r.Removed.At))
	default:
		by := *r.Removed
		by.Until = time.Time{}
		p.line("removed", holdText(now, &by))
	}
	p.line("kept until", until(now, r.Removed.Until))
	p.line(p.label("  restore", "  bring back"), "bsmtpd queue requeue "+r.QueueID)
}

// showQueue is what is known of a queue as a whole.
func (a *app) showQueue(q *wire.QueueSummary) error {
	now := time.Now()
	p := a.sheet()
	p.line("queue", q.Queue)
	label := p.label("queued", "waiting")
	if isMailbox(q.Queue) {
		label = "stored"
	}
	p.line(label, fmt.Sprintf("%s, %s", plural(q.Messages, "message"), size(q.Bytes)))
	if q.QuotaBytes > 0 {
		p.line("quota", fmt.Sprintf("%.0f%% of %s used", q.QuotaPercent, size(q.QuotaBytes)))
	}
	p.line("next attempt", strings.TrimSpace(in(now, q.NextAttempt)+" "+bracket(q.NextCause)))
	p.line(p.label("active on", "at work now"), q.Active)
	if q.Active != "" && q.Failing {
		p.line(p.label("  warning", "  but"), failed(&wire.Failing{Times: q.Failures, Since: q.FailingSince()}))
	}
	p.line("last attempt", strings.TrimSpace(since(now, q.LastAttempt)+" "+bracket(q.LastCause)))
	p.line("  outcome", cmp.Or(outcomes[q.LastOutcome], q.LastOutcome))
	p.line("  server", q.LastRemote)
	p.line(p.label("  response", "  said"), q.LastWords)
	if q.Refuses != "" {
		p.line(p.label("rejecting", "refuses"), "all mail since "+since(now, q.RefusesSince))
		p.line(p.label("  response", "  said"), q.RefusesWords)
		if login, ours := strings.CutPrefix(q.Queue, "account/"); ours {
			p.line(p.label("  next step", "  what to do"), "bsmtpd account explain "+login)
		}
	}
	p.line("failures", nonzero(int64(q.Failures)))
	p.line("last success", since(now, q.LastSuccess))
	p.line("last login", since(now, q.LastLogin))
	p.line("debounced", nonzero(q.Debounced))
	p.line("held", holdText(now, q.Hold))
	p.line(p.label("held messages", "held alone"), nonzero(q.HeldMessages))
	p.line("suspended by", q.Suspended)
	return p.end()
}
