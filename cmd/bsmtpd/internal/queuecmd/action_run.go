package queuecmd

import (
	"bufio"
	"cmp"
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

// ActOnArgs applies action to the queue IDs in args, or to those on standard input if args is "-".
func ActOnArgs(a *cli.App, c *cobra.Command, action Action, req wire.Action, args []string) error {
	if len(args) == 1 && args[0] == "-" {
		return actOnIDs(a, c, action, req, a.In)
	}
	return actOnIDs(a, c, action, req, strings.NewReader(strings.Join(args, "\n")))
}

// actOnQueues holds, releases or retries whole queues.
func actOnQueues(a *cli.App, c *cobra.Command, action Action, req *wire.Action, queues []string) error {
	if action.queueHelp() == "" {
		return cli.Usagef("%s applies to messages, not queues; use \"--queue %s\" to select a queue's messages", action.Name, queues[0])
	}
	if req.DryRun {
		return cli.Usagef("--dry-run applies to messages and cannot be used with a queue name")
	}
	cl, err := a.Client()
	if err != nil {
		return err
	}
	for _, q := range queues {
		if err := actOnQueue(c.Context(), a, cl, action, q, req.Reason); err != nil {
			return err
		}
	}
	if action == HoldAction {
		notePauseTable(a)
	}
	return nil
}

func actOnQueue(ctx context.Context, a *cli.App, cl *client.Client, action Action, queue, reason string) (err error) {
	var warnings []string
	cl = cl.CollectWarnings(&warnings)
	var result any = map[string]string{action.PastTense: queue}
	text := " " + action.PastTense
	var exit error
	switch action {
	case HoldAction:
		err = cl.HoldQueue(ctx, queue, wire.QueueHold{Reason: reason})
	case releaseAction:
		var wasHeld bool
		if wasHeld, err = cl.ReleaseQueueIfHeld(ctx, queue); !wasHeld {
			result, text = map[string]any{action.PastTense: queue, "unchanged": true}, " was not on hold"
		}
	default:
		var t wire.Triggered
		t, err = cl.RetryQueue(ctx, queue)
		result, text = t, fmt.Sprintf(": %s, %s", output.Plural(t.Messages, "message"), t.State)
		if t.State == "held" {
			text += " or suspended; nothing was retried"
			exit = cli.ErrNoMatch
		}
		if t.Node != "" {
			text += fmt.Sprintf(": node %s is delivering it, and any remaining mail is retried right after", t.Node)
		}
	}
	if err != nil {
		return err
	}
	defer a.Warn(warnings...)
	return cmp.Or(a.PrintResult(result, "queue %s%s", queue, text), exit)
}

// actOnIDs applies action to the queue IDs that begin the lines of in. It works in batches, so memory use does not
// depend on their number.
func actOnIDs(a *cli.App, c *cobra.Command, action Action, req wire.Action, in io.Reader) error {
	var total wire.Progress
	lines := bufio.NewScanner(textfile.NewDecoder(in))
	for n := 1; lines.Scan(); n++ {
		f := strings.Fields(lines.Text())
		if len(f) == 0 {
			continue
		}
		prefix := queuePrefix(f[0])
		id, err := mail.ParseID(f[0][len(prefix):])
		if err != nil {
			if total.Seen > 0 {
				return fmt.Errorf("line %d: %w; %d earlier messages were %s", n, err, total.Done, action.PastTense)
			}
			return cli.Usagef("%v%s", err, invalidIDHint(f[0]))
		}
		req.IDs = append(req.IDs, prefix+id.String())
		if len(req.IDs) == wire.MaxIDs {
			if err := RunAction(a, c, action, req, &total, 0); err != nil {
				return err
			}
			req.IDs = nil
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read queue IDs: %w", err)
	}
	if len(req.IDs) > 0 {
		if err := RunAction(a, c, action, req, &total, 0); err != nil {
			return err
		}
	}
	return PrintActionResult(a, c, action, &total, req.DryRun)
}

// queuePrefix returns what precedes the ID in an argument of the form account/LOGIN:ID or mailbox/LOGIN:ID, or else "".
func queuePrefix(arg string) string {
	if !strings.HasPrefix(arg, "account/") && !isMailbox(arg) {
		return ""
	}
	return arg[:strings.LastIndex(arg, ":")+1]
}

// invalidIDHint suggests what the user may have meant by an argument that is not a queue ID.
func invalidIDHint(word string) string {
	if strings.EqualFold(word, AllKeyword) {
		return "; to select all messages, use " + AllKeyword
	}
	if login, err := cli.ParseLogin(word); err == nil {
		return fmt.Sprintf("; to select a customer's mail, use --account %s", login)
	}
	return ""
}

// CountSelected counts the messages that req matches, as the total for the progress bar. It returns 0 without a request
// for a dry run, for a rescan, whose dry run takes as long, and if standard error is not a terminal.
func CountSelected(a *cli.App, c *cobra.Command, action Action, req wire.Action) (int64, error) {
	if req.DryRun || action == rescanAction || !output.IsTerminal(a.Err) {
		return 0, nil
	}
	cl, err := a.Client()
	if err != nil {
		return 0, err
	}
	req.DryRun = true
	p, err := action.endpoint(cl)(c.Context(), req, nil)
	return p.Seen, err
}

// confirmWithoutTrash asks on a terminal before an action removes messages that cannot be restored.
func confirmWithoutTrash(a *cli.App, c *cobra.Command, action Action, cl *client.Client, req wire.Action) error {
	if yes, _ := c.Flags().GetBool("yes"); yes || !action.movesToTrash() || req.DryRun || !output.IsTerminal(a.In) {
		return nil
	}
	if sel, err := cl.Select(c.Context(), req); err != nil || sel.Kept > 0 {
		return nil // the action itself reports a failure
	}
	return a.ConfirmDestruction(false, "the selected messages, because spool.trash_retention is 0")
}

// confirmUnsafeRelease asks on a terminal before messages that may be harmful are released from quarantine.
func confirmUnsafeRelease(a *cli.App, c *cobra.Command, action Action, cl *client.Client, req wire.Action) error {
	if yes, _ := c.Flags().GetBool("yes"); yes || action != QuarantineReleaseAction || req.DryRun || !output.IsTerminal(a.In) {
		return nil
	}
	req.DryRun = true
	preview, err := action.endpoint(cl)(c.Context(), req, nil)
	if err != nil || preview.Unsafe == 0 {
		return err
	}
	if a.Note("this releases %s, of which %s", output.Plural(preview.Done, "message"), preview.DescribeUnsafe()); !a.Confirm() {
		return a.NoMatch("canceled")
	}
	return nil
}

// RunAction sends one action request and adds its results to total. expected is the total for the progress bar, or
// 0 if it is unknown.
func RunAction(a *cli.App, c *cobra.Command, action Action, req wire.Action, total *wire.Progress, expected int64) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	if total.Seen == 0 {
		if err := confirmWithoutTrash(a, c, action, cl, req); err != nil {
			return err
		}
	}
	if err := confirmUnsafeRelease(a, c, action, cl, req); err != nil {
		return err
	}
	meter := a.Meter(action.PastTense)
	defer meter.Stop()
	before := *total
	failures := reasonCounts{}
	_, err = action.endpoint(cl)(c.Context(), req, func(p wire.Progress) {
		for _, text := range p.Errors {
			if failures.suppress(text) {
				continue
			}
			meter.Stop()
			a.Note("bsmtpd: %s", output.Sanitize(text))
		}
		if p.Waits != "" {
			meter.Stop()
			a.Note("waiting up to 30 seconds: %s; press Ctrl-C to stop waiting", output.Sanitize(p.Waits))
			byAccountQueue := req.Filter != nil && req.Filter.Account != "" && !req.Filter.SelectsSent()
			if action.Name == HoldAction.Name && byAccountQueue {
				a.Note("to hold the whole queue immediately, including new mail: bsmtpd queue hold account/%s", req.Filter.Account)
			}
		}
		total.Seen, total.Done, total.Bytes = before.Seen+p.Seen, before.Done+p.Done, before.Bytes+p.Bytes
		total.Missing, total.Failed, total.Barred = before.Missing+p.Missing, before.Failed+p.Failed, before.Barred+p.Barred
		total.Unchanged = before.Unchanged + p.Unchanged
		total.Unsafe, total.UnsafeByCategory = before.Unsafe, maps.Clone(before.UnsafeByCategory)
		for category, n := range p.UnsafeByCategory {
			total.AddUnsafe(category, n)
		}
		total.Senders = slices.Concat(before.Senders, p.Senders)
		total.CleanIDs = slices.Concat(before.CleanIDs, p.CleanIDs)
		for _, text := range p.Warnings {
			if !slices.Contains(total.Warnings, text) {
				total.Warnings = append(total.Warnings, text)
			}
		}
		total.Rescanned = before.Rescanned.Plus(p.Rescanned)
		total.MailboxCounts = before.MailboxCounts
		total.MailboxCounts.Add(p.MailboxCounts)
		meter.Show(total.Done, expected)
	})
	meter.Stop()
	for _, reason := range slices.Sorted(maps.Keys(failures)) {
		if n := failures[reason] - maxErrorsPerReason; n > 0 {
			a.Note("bsmtpd: another %s: %s", output.Plural(n, "message"), output.Sanitize(reason))
		}
	}
	if err != nil && c.Context().Err() != nil && !req.DryRun {
		if remaining, ok := countRemaining(c.Context(), cl, action, req); ok && remaining == 0 {
			return fmt.Errorf("interrupted, but all messages were %s", action.PastTense)
		} else if ok {
			return fmt.Errorf("interrupted: %s not yet %s; run the command again to finish", output.Plural(remaining, "message"), action.PastTense)
		}
		return fmt.Errorf("interrupted: at least %s %s; run the command again to finish", output.Plural(total.Done, "message"), action.PastTense)
	}
	return err
}

// reasonCounts counts an action's failures by reason. All 50,000 messages of a large queue may fail for the same
// reason, and listing each would scroll the useful output away.
type reasonCounts map[string]int

const maxErrorsPerReason = 5 // messages listed individually for each reason

// suppress counts an error of the form "ID: reason", and reports whether that reason has exceeded
// maxErrorsPerReason.
func (r reasonCounts) suppress(text string) bool {
	_, reason, _ := strings.Cut(text, ": ") //textmatch: groups equal texts for display
	r[reason]++
	return reason != "" && r[reason] > maxErrorsPerReason
}

// countRemaining counts the messages that an interrupted action has not yet changed. ok is false if that cannot be
// determined.
func countRemaining(ctx context.Context, cl *client.Client, action Action, req wire.Action) (remaining int64, ok bool) {
	isCountable := action == HoldAction || action == RemoveAction || action == BounceAction
	if req.Filter == nil || !isCountable {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	req.DryRun = true
	p, err := cl.Act(ctx, req, nil)
	return p.Done, err == nil
}

// whoCanRelease names those who can release the messages that the user may not.
func whoCanRelease(a *cli.App, c *cobra.Command) string {
	if cl, err := a.Client(); err == nil {
		if me, _ := cl.Me(c.Context()); me.ReleasesSpam {
			return "an operator"
		}
	}
	return "your provider"
}

// formatRescan describes the totals of a rescan.
func formatRescan(total *wire.Progress) string {
	counts, would := total.Rescanned, ""
	if total.DryRun {
		would = "would be "
	}
	text := fmt.Sprintf("%s rescanned: %d %stagged as spam, %d %sheld for a virus",
		output.Plural(total.Done, "message"), counts.Spam, would, counts.Viruses, would)
	if counts.NotSpam > 0 {
		text += fmt.Sprintf(", %d %suntagged", counts.NotSpam, would)
	}
	const exemptions = "held, allowlisted, released, tagged on arrival or accepted by version 1.1.0"
	if counts.VirusOnly > 0 {
		text += fmt.Sprintf("; %d checked only for viruses (%s)", counts.VirusOnly, exemptions)
	}
	if counts.Exempt > 0 {
		text += fmt.Sprintf("; %d skipped (%s)", counts.Exempt, exemptions)
	}
	if others := counts.Skipped - counts.Exempt; others > 0 {
		text += fmt.Sprintf("; %d skipped (not waiting for the server of a filtered account)", others)
	}
	if counts.Clean > 0 {
		text += fmt.Sprintf("; %d now clean, but still held", counts.Clean)
	}
	for _, id := range total.CleanIDs {
		text += fmt.Sprintf("\n%s is now clean; to deliver it: bsmtpd queue release %[1]s", output.Sanitize(id))
	}
	return text
}

// PrintActionResult prints the totals and returns the error that determines the exit code.
func PrintActionResult(a *cli.App, c *cobra.Command, action Action, total *wire.Progress, dryRun bool) error {
	total.DryRun, total.Final = dryRun, true
	text := fmt.Sprintf("%s %s", output.Plural(total.Done, "message"), action.PastTense)
	if dryRun {
		text = fmt.Sprintf("%s would be %s", output.Plural(total.Done, "message"), action.PastTense)
		if action == PurgeAction && total.Done > 0 {
			text += ", freeing " + output.Size(total.Bytes) + " of disk space"
		}
	}
	if total.Rescanned != nil {
		text = formatRescan(total)
	}
	text += formatMailboxCounts(action, total.MailboxCounts)
	if action == HoldAction && total.Done > 0 && !dryRun {
		defer notePauseTable(a)
	}
	if action == PurgeAction && total.Done > 0 && !dryRun {
		defer a.Note("%s", erasureNote)
	}
	defer a.Warn(total.Warnings...)
	defer warnSkippedMailboxes(a, action, total.SkippedMailboxes)
	if total.Unchanged > 0 {
		text += fmt.Sprintf("; %d %s", total.Unchanged, wire.UnchangedReasons[action.Name])
	}
	if total.Barred > 0 {
		text += fmt.Sprintf("; %d can only be released by %s", total.Barred, whoCanRelease(a, c))
	}
	if total.Missing > 0 {
		text += fmt.Sprintf("; %d not found", total.Missing)
	}
	for _, sender := range slices.Backward(total.Senders) {
		if !a.JSON() {
			defer a.Note("%s", output.Sanitize(sender.Describe(dryRun)))
		}
	}
	if total.Unsafe > 0 && !a.JSON() {
		defer a.Note("of these, %s", total.DescribeUnsafe())
	}
	if action.Name == BounceAction.Name && total.Done > 0 && !a.JSON() {
		defer a.Note("forwarded mail whose sender gets no bounce is returned whole to the forwarder's mailbox, even if it was on hold, " +
			"unless for a virus; for unwanted mail, use \"queue remove\"")
		if dryRun {
			defer a.Note("the senders would get a bounce, which cannot be recalled; \"queue remove\" sends no bounces")
		} else {
			defer a.Note("each sender gets a bounce, except for the null sender and unverified senders of forwarded mail; " +
				"\"queue requeue\" restores the mail within spool.trash_retention, but cannot recall the bounces")
		}
	}
	if err := a.PrintResult(total, "%s", text); err != nil {
		return err
	}
	switch {
	case total.Failed > 0:
		return fmt.Errorf("%s could not be %s", output.Plural(total.Failed, "message"), action.PastTense)
	case total.Done == 0 && total.Barred > 0 && !dryRun:
		return mail.Fail(mail.Denied, "nothing was "+action.PastTense)
	case action == HoldAction && total.Unchanged > 0: // the mail is on hold, as requested
	case total.Done == 0:
		return cli.ErrNoMatch
	}
	return nil
}
