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
	return group("queue", "look at waiting mail and decide about it",
		`A queue is account/LOGIN (waits to be pushed to the customer), mailbox/LOGIN (the
customer's own mail, collected and never pushed) or out/DOMAIN (goes to the world). What
the filter keeps from customers is shown with --state quarantine, and by "bsmtpd quarantine".`,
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
		Short: "list messages, in the order of queues and arrival",
		Long: `List messages, below the name of their queue and what was last said about
them. With -o json every line is an object with the names of "postqueue -j", and
account, queue, attempts, failures and next_attempt beside them. TRIES is how often
a message was put off, or how often in a row its server was not reached.`,
		Example: `  bsmtpd queue list
  bsmtpd queue list --account jansen
  bsmtpd queue list -o json | jq -r .queue_id`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			n, err := a.listMessages(c.Context(), &f, ids, limit)
			if err == nil && n == 0 && !a.json() && !ids {
				a.note("nothing is queued")
			}
			return err
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&ids, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "show only so many (0: all)")
	return c
}

func queueSearch(a *app) *cobra.Command {
	var f filterFlags
	var ids bool
	var limit int
	c := &cobra.Command{
		Use:   "search [ID...]",
		Short: "find messages by account, sender, recipient, age, size and state",
		Long: `Find messages. All that is said must match. An ID finds its message wherever it
stands, in quarantine and in the trash, too. -q prints the queue IDs, one on a
line, for the commands that read them from "-"; the ID of a message that stands in
several queues is printed once for each. Exit code 3: nothing matched.`,
		Example: `  bsmtpd queue search --sender @spam.example --older 4h
  bsmtpd queue search 000000000S002
  bsmtpd queue search --account jansen --larger 5MiB -q | bsmtpd queue hold -
  bsmtpd queue search --sender "*newsletter*" --state deferred -o json`,
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case len(args) > 0 && f != (filterFlags{}):
				return usagef("name messages by ID or choose them with flags, not both")
			case len(args) > 0:
				return a.findIDs(c.Context(), args, ids)
			case f == (filterFlags{}):
				return usagef("say what to search for, for example --account LOGIN; \"bsmtpd queue list\" shows everything")
			}
			n, err := a.listMessages(c.Context(), &f, ids, limit)
			if err == nil && n == 0 {
				return a.nothing("no message matches")
			}
			return err
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&ids, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "show only so many (0: all)")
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
		Short: "show all that is known of messages or queues",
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
			p.line("  last said", to.DelayReason)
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
		p.line("returned", "to its sender at "+moment(r.Removed.At))
	default:
		by := *r.Removed
		by.Until = time.Time{}
		p.line("removed", holdText(now, &by))
	}
	p.line("kept until", until(now, r.Removed.Until))
	p.line("  bring back", "bsmtpd queue requeue "+r.QueueID)
}

// showQueue is what is known of a queue as a whole.
func (a *app) showQueue(q *wire.QueueSummary) error {
	now := time.Now()
	p := a.sheet()
	p.line("queue", q.Queue)
	label := "waiting"
	if isMailbox(q.Queue) {
		label = "stored"
	}
	p.line(label, fmt.Sprintf("%s, %s", plural(q.Messages, "message"), size(q.Bytes)))
	if q.QuotaBytes > 0 {
		p.line("quota", fmt.Sprintf("%.0f%% of %s used", q.QuotaPercent, size(q.QuotaBytes)))
	}
	p.line("next attempt", strings.TrimSpace(in(now, q.NextAttempt)+" "+bracket(q.NextCause)))
	p.line("at work now", q.Active)
	if q.Active != "" && q.Failing {
		p.line("  but", failed(&wire.Failing{Times: q.Failures, Since: q.FailingSince()}))
	}
	p.line("last attempt", strings.TrimSpace(since(now, q.LastAttempt)+" "+bracket(q.LastCause)))
	p.line("  outcome", cmp.Or(outcomes[q.LastOutcome], q.LastOutcome))
	p.line("  server", q.LastRemote)
	p.line("  said", q.LastWords)
	if q.Refuses != "" {
		p.line("refuses", "everything since "+since(now, q.RefusesSince))
		p.line("  said", q.RefusesWords)
		if login, ours := strings.CutPrefix(q.Queue, "account/"); ours {
			p.line("  what to do", "bsmtpd account explain "+login)
		}
	}
	p.line("failures", nonzero(int64(q.Failures)))
	p.line("last success", since(now, q.LastSuccess))
	p.line("last login", since(now, q.LastLogin))
	p.line("debounced", nonzero(q.Debounced))
	p.line("held", holdText(now, q.Hold))
	p.line("held alone", nonzero(q.HeldMessages))
	p.line("suspended by", q.Suspended)
	return p.end()
}
