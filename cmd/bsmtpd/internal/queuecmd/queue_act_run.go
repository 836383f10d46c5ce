package queuecmd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// ActOnArgs acts on the IDs that were named, or that are read for "-".
func ActOnArgs(a *cli.App, c *cobra.Command, v Verb, act wire.Action, args []string) error {
	if len(args) == 1 && args[0] == "-" {
		return actOnIDs(a, c, v, act, a.In)
	}
	return actOnIDs(a, c, v, act, strings.NewReader(strings.Join(args, "\n")))
}

// actOnQueues does one thing to whole queues.
func actOnQueues(a *cli.App, c *cobra.Command, v Verb, act *wire.Action, queues []string) error {
	if v.queues() == "" {
		return cli.Usagef("%s applies to messages, not queues; use \"--queue %s\" to select a queue's messages", v.Name, queues[0])
	}
	if act.DryRun {
		return cli.Usagef("--dry-run applies to messages and cannot be used with a queue name")
	}
	cl, err := a.Client()
	if err != nil {
		return err
	}
	for _, q := range queues {
		switch v {
		case HoldVerb:
			err = cl.HoldQueue(c.Context(), q, wire.QueueHold{Reason: act.Reason})
		case releaseVerb:
			err = cl.ReleaseQueue(c.Context(), q)
		default:
			var t wire.Triggered
			if t, err = cl.RetryQueue(c.Context(), q); err == nil {
				text := t.State
				if t.Node != "" {
					text += fmt.Sprintf(": node %s is delivering it, and any remaining mail is retried right after", t.Node)
				}
				err = a.PrintResult(t, "queue %s: %s, %s", q, output.Plural(t.Messages, "message"), text)
			}
			if err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		if err := a.PrintResult(map[string]string{v.Done: q}, "queue %s %s", q, v.Done); err != nil {
			return err
		}
		if v == releaseVerb {
			heldOneByOne(a, c, cl, q)
		}
	}
	return nil
}

// actOnIDs reads IDs, the first word of each line, and acts on them in batches,
// so that any number of them needs little memory.
func actOnIDs(a *cli.App, c *cobra.Command, v Verb, act wire.Action, in io.Reader) error {
	var total wire.Progress
	lines := bufio.NewScanner(textfile.NewDecoder(in))
	for n := 1; lines.Scan(); n++ {
		f := strings.Fields(lines.Text())
		if len(f) == 0 {
			continue
		}
		id, err := mail.ParseID(f[0])
		if err != nil {
			if total.Seen > 0 {
				return fmt.Errorf("line %d: %w; %d earlier messages were %s", n, err, total.Done, v.Done)
			}
			return cli.Usagef("%v%s", err, notAnID(f[0]))
		}
		act.IDs = append(act.IDs, id.String())
		if len(act.IDs) == wire.MaxIDs {
			if err := Act(a, c, v, act, &total, 0); err != nil {
				return err
			}
			act.IDs = nil
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read queue IDs: %w", err)
	}
	if len(act.IDs) > 0 {
		if err := Act(a, c, v, act, &total, 0); err != nil {
			return err
		}
	}
	return PrintActionResult(a, v, &total, act.DryRun)
}

// notAnID guesses what somebody meant by a word that is no queue ID.
func notAnID(word string) string {
	if strings.EqualFold(word, AllWord) {
		return "; to select all messages, use " + AllWord
	}
	if login, err := cli.ParseLogin(word); err == nil {
		return fmt.Sprintf("; to select a customer's mail, use --account %s", login)
	}
	return ""
}

// CountSelected counts what a filter matches where a person watches, so that the bar
// has an end; else it is 0 and costs nothing.
func CountSelected(a *cli.App, c *cobra.Command, v Verb, act wire.Action) (int64, error) {
	if act.DryRun || !output.IsTerminal(a.Err) {
		return 0, nil
	}
	cl, err := a.Client()
	if err != nil {
		return 0, err
	}
	act.DryRun = true
	p, err := v.call(cl)(c.Context(), act, nil)
	return p.Seen, err
}

// confirmWithoutTrash asks on a terminal before an action removes messages that cannot be restored.
func confirmWithoutTrash(a *cli.App, c *cobra.Command, v Verb, cl *client.Client, act wire.Action) error {
	if yes, _ := c.Flags().GetBool("yes"); yes || !v.removes() || act.DryRun || !output.IsTerminal(a.In) {
		return nil
	}
	if sel, err := cl.Select(c.Context(), act); err != nil || sel.Kept > 0 {
		return nil // the action itself reports a failure
	}
	return a.ConfirmDestruction(false, "the selected messages, because spool.trash_life is 0")
}

// Act sends one action and adds what became of it to total. expected is how many
// messages it will be about, 0 where that is not known.
func Act(a *cli.App, c *cobra.Command, v Verb, act wire.Action, total *wire.Progress, expected int64) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	if total.Seen == 0 {
		if err := confirmWithoutTrash(a, c, v, cl, act); err != nil {
			return err
		}
	}
	meter := a.Meter(v.Done)
	defer meter.Stop()
	before := *total
	var alike reasons
	_, err = v.call(cl)(c.Context(), act, func(p wire.Progress) {
		for _, text := range p.Errors {
			if alike.more(text) {
				continue
			}
			meter.Stop()
			a.Note("bsmtpd: %s", output.Sanitize(text))
		}
		if p.Waits != "" {
			meter.Stop()
			a.Note("waiting up to 30 seconds: %s; press Ctrl-C to stop waiting", output.Sanitize(p.Waits))
			if v.Name == HoldVerb.Name && act.Filter != nil && act.Filter.Account != "" {
				a.Note("to hold the whole queue immediately, including new mail: bsmtpd queue hold account/%s", act.Filter.Account)
			}
		}
		total.Seen, total.Done, total.Bytes = before.Seen+p.Seen, before.Done+p.Done, before.Bytes+p.Bytes
		total.Missing, total.Failed, total.Barred = before.Missing+p.Missing, before.Failed+p.Failed, before.Barred+p.Barred
		total.MailboxCounts = before.MailboxCounts
		total.MailboxCounts.Add(p.MailboxCounts)
		meter.Show(total.Done, expected)
	})
	meter.Stop()
	for _, why := range slices.Sorted(maps.Keys(alike)) {
		if n := alike[why] - maxAlike; n > 0 {
			a.Note("bsmtpd: another %s: %s", output.Plural(int64(n), "message"), output.Sanitize(why))
		}
	}
	if err != nil && c.Context().Err() != nil && !act.DryRun {
		if left, ok := undone(c.Context(), cl, v, act); ok && left == 0 {
			return fmt.Errorf("interrupted, but all messages were %s", v.Done)
		} else if ok {
			return fmt.Errorf("interrupted: %s not yet %s; run the command again to finish", output.Plural(left, "message")+isAre(left), v.Done)
		}
		return fmt.Errorf("interrupted: at least %s %s; run the command again to finish", output.Plural(total.Done, "message"), v.Done)
	}
	return err
}

// reasons counts why messages stay as they are: with a queue of 50,000 it is the same for all of them, and what
// an operator needs must not scroll away.
type reasons map[string]int

const maxAlike = 5 // messages that are named with the same reason

// more counts what is told of a message, "ID: why", and reports whether enough others were named.
func (r *reasons) more(text string) bool {
	if *r == nil {
		*r = reasons{}
	}
	_, why, _ := strings.Cut(text, ": ")
	(*r)[why]++
	return why != "" && (*r)[why] > maxAlike
}

func isAre(n int64) string {
	if n == 1 {
		return " is"
	}
	return " are"
}

// undone counts what an action that was interrupted has left as it was; not ok: that cannot be told.
func undone(ctx context.Context, cl *client.Client, v Verb, act wire.Action) (left int64, ok bool) {
	states := map[string][]string{HoldVerb.Name: {wire.StateActive, wire.StateDeferred}, RemoveVerb.Name: {""}, BounceVerb.Name: {""}}[v.Name]
	if act.Filter == nil || act.Filter.State != "" || states == nil || v.kept {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	act.DryRun = true
	for _, state := range states {
		f := *act.Filter
		f.State, act.Filter = state, &f
		p, err := v.call(cl)(ctx, act, nil)
		if err != nil {
			return 0, false
		}
		left += p.Done
	}
	return left, true
}

// PrintActionResult tells the sum and makes the exit code.
func PrintActionResult(a *cli.App, v Verb, total *wire.Progress, dryRun bool) error {
	total.DryRun, total.Final = dryRun, true
	text := fmt.Sprintf("%s %s", output.Plural(total.Done, "message"), v.Done)
	if dryRun {
		text = fmt.Sprintf("%s would be %s", output.Plural(total.Done, "message"), v.Done)
		if v == PurgeVerb && total.Done > 0 {
			text += ", freeing " + output.Size(total.Bytes) + " of disk space"
		}
	}
	text += mailboxEffect(v, total.MailboxCounts)
	defer noteSkippedMailboxes(a, v, total.SkippedMailboxes)
	if total.Barred > 0 {
		text += fmt.Sprintf("; %d can only be released by your provider", total.Barred)
	}
	if total.Missing > 0 {
		text += fmt.Sprintf("; %d not found", total.Missing)
	}
	if v.Name == BounceVerb.Name && total.Done > 0 && !a.JSON() {
		if dryRun {
			defer a.Note("the senders would get a bounce, which cannot be recalled; \"queue remove\" sends no bounces")
		} else {
			defer a.Note("each sender gets a bounce, except for the null sender; " +
				"\"queue requeue\" restores the mail within spool.trash_life, but cannot recall the bounces")
		}
	}
	if err := a.PrintResult(total, "%s", text); err != nil {
		return err
	}
	switch {
	case total.Failed > 0:
		return fmt.Errorf("%s could not be %s", output.Plural(total.Failed, "message"), v.Done)
	case total.Done == 0 && total.Barred > 0 && !dryRun:
		return mail.Fail(mail.Denied, "nothing was "+v.Done)
	case total.Done == 0:
		return cli.ErrNoMatch
	}
	return nil
}
