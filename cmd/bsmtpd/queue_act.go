package main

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
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// verb is one thing that can be done to messages.
type verb struct {
	name  string // as the API and the command have it
	done  string // "3 messages held"
	short string
	long  string
	kept  bool // for mail in quarantine
	note  string
}

var (
	holdVerb    = verb{"hold", "held", "Put messages on hold", "Messages on hold are not delivered until they are released.", false, ""}
	releaseVerb = verb{"release", "released", "Release messages from hold and retry them", "", false, ""}
	retryVerb   = verb{"retry", "scheduled for immediate retry", "Retry delivery now", "Start a delivery attempt immediately, regardless of the retry schedule.\nThe reported count includes messages on hold, but they stay on hold until released.", false, ""}
	requeueVerb = verb{"requeue", "restored", "Restore removed or bounced messages", "Messages can be restored within spool.trash_life (72 hours by default). They keep their\n" +
		"mailbox folder, flags, date and hold status. To list the messages that can be restored,\n" +
		"use \"bsmtpd queue list --state trash\". If a restored message fails again, a sender who has\nalready received a bounce for it does not get another.", false, ""}
	bounceVerb = verb{"bounce", "bounced", "Cancel delivery and bounce messages to their senders", "\"bsmtpd queue requeue\" can restore the original messages within spool.trash_life (72 hours\nby default), but it cannot recall the bounces that were sent.", false, ""}
	removeVerb = verb{"remove", "removed", "Remove messages from the queue without notifying their senders", "\"bsmtpd queue requeue\" restores removed messages within spool.trash_life (72 hours by\n" +
		"default). They use disk space for that long, unless you run \"bsmtpd queue purge\".", false, ""}
	purgeVerb = verb{"purge", "purged", "Permanently delete messages from the trash to free disk space", "Removed messages are purged automatically after spool.trash_life (72 hours by default). To\n" +
		"list them, use \"bsmtpd queue list --state trash\". A purge cannot be undone.\n\nThis command also purges mail that customers have deleted by POP3, IMAP or webmail.\nIt never affects mail that is still in a queue, a mailbox or the quarantine, even with\nALL.", false, ""}

	freeVerb = verb{"release", "released", "Release messages to their recipients", "Released messages are delivered as usual, to the customer's server or mailbox.", true,
		"With a customer's API token, this command cannot release mail that contains a virus, or\n" +
			"mail for a domain where the provider has run \"bsmtpd domain set DOMAIN --release off\".\n" +
			"It skips those messages and reports how many there were.\n\n"}
	dropVerb = verb{"remove", "removed", "Remove messages from quarantine without notification", "\"bsmtpd queue requeue\" restores removed messages to the quarantine within spool.trash_life\n(72 hours by default).", true, ""}
)

// call is what does it.
func (v verb) call(cl *client.Client) func(context.Context, wire.Action, func(wire.Progress)) (wire.Progress, error) {
	if v.kept {
		return cl.ActOnQuarantine
	}
	return cl.Act
}

// queues says what can be done to whole queues.
func (v verb) queues() string {
	switch v {
	case holdVerb:
		return "\nGive a queue name (account/jansen) to hold the whole queue, including new mail."
	case releaseVerb:
		return "\nGive a queue name (account/jansen) to release a hold on the whole queue."
	case retryVerb:
		return "\nGive a queue name (account/jansen, out/example.com) to retry the whole queue."
	}
	return ""
}

// audits says what is undone by a line of the audit.
func (v verb) audits() string {
	switch v {
	case requeueVerb:
		return "\n--audit NUMBER undoes an earlier remove or bounce. Find its number in \"bsmtpd audit list\"."
	case releaseVerb:
		return "\n\nTo undo an earlier \"bsmtpd queue hold\", find its number in \"bsmtpd audit list\" and pass\nit to --audit. This releases the messages held by that command, including those in\nmailboxes."
	}
	return ""
}

// ofRemoved reports whether a verb is for mail that was removed.
func (v verb) ofRemoved() bool { return v == requeueVerb || v == purgeVerb }

// state is how a search finds what the verb is for.
func (v verb) state() string {
	if v.ofRemoved() {
		return " --state " + wire.StateTrash
	}
	return ""
}

func queueAct(a *app, v verb) *cobra.Command {
	var f filterFlags
	var dryRun, deleted, formerAccount bool
	var why string
	var line uint64
	all := "all queued messages, including those on hold"
	if v.ofRemoved() {
		all = "all messages in the trash"
	}
	operands := "ID... | -"
	if v.queues() != "" {
		operands += " | QUEUE..."
	}
	c := &cobra.Command{
		Use:   v.name + " {" + operands + " | --account LOGIN | --domain DOMAIN | ... | " + allWord + "}",
		Short: v.short,
		Long: v.short + ".\n\n" + strings.TrimSpace(v.long+`

Select messages in one of these ways:

  ID...   by queue ID
  -       by IDs from standard input, one per line
  flags   as in "bsmtpd queue search"; all conditions must match
  `+allWord+`     `+all+`

With --state, `+allWord+` selects all messages in that state instead.
--dry-run only counts the selected messages.`+v.queues()+v.audits()+v.mailboxHelp()+`

Exit code 3 means that nothing matched.`),
		Example: fmt.Sprintf(`  bsmtpd queue %[1]s 000000000S002
  bsmtpd queue %[1]s --account jansen --dry-run
  bsmtpd queue search%[3]s --sender @spam.example -q | bsmtpd queue %[1]s -
  bsmtpd queue %[1]s %[2]s`, v.name, allWord, v.state()),
		RunE: func(c *cobra.Command, args []string) error {
			act := wire.Action{Action: v.name, DryRun: dryRun, Reason: why, Deleted: deleted, FormerAccount: formerAccount}
			filter, err := f.filter()
			if err != nil {
				return err
			}
			byFilter := f != (filterFlags{})
			if c.Flags().Changed("audit") {
				if byFilter || deleted || len(args) > 0 || line == 0 {
					return usagef("--audit needs an entry number from \"bsmtpd audit list\" and cannot be combined with another selection")
				}
				return a.undoAudit(c, v, act, line)
			}
			byState := byFilter && f == (filterFlags{state: f.state})
			switch {
			case byState && len(args) == 1 && args[0] == allWord:
				act.All, act.Filter = true, &filter
			case byState && len(args) == 0:
				return usagef("--state alone selects every message in that state; add %s to confirm", allWord)
			case byFilter && len(args) > 0:
				return usagef("select messages by ID or with flags, not both")
			case byFilter:
				if v.ofRemoved() && filter.State == "" {
					filter.State = wire.StateTrash
				}
				act.Filter = &filter
			case len(args) == 0:
				return usagef("no messages selected; give IDs, -, flags such as --account LOGIN or --domain DOMAIN, or %s for all messages", allWord)
			case len(args) == 1 && args[0] == allWord:
				act.All = true
				if v.ofRemoved() {
					act.Filter = &wire.Filter{State: wire.StateTrash}
				}
			case strings.Contains(args[0], "/"):
				return a.actOnQueues(c, v, &act, args)
			default:
				return a.actOnArgs(c, v, act, args)
			}
			var total wire.Progress
			expected, err := a.expected(c, v, act)
			if err != nil {
				return err
			}
			if err := a.act(c, v, act, &total, expected); err != nil {
				return err
			}
			if v == releaseVerb && !dryRun {
				a.stillHeld(c, act.Filter)
			}
			if (v == releaseVerb || v == retryVerb) && !dryRun {
				a.stillSuspended(c, act.Filter)
			}
			return a.acted(v, &total, dryRun)
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only count the matching messages")
	c.Flags().StringVar(&why, "reason", "", "reason to record in the audit log and show with held messages")
	if v.ofRemoved() {
		c.Flags().BoolVar(&deleted, "deleted", false, "only mail that customers have deleted by POP3, IMAP or webmail")
	}
	if v == requeueVerb {
		c.Flags().BoolVar(&formerAccount, "former-account", false, "restore a removed account's mail to the new account with the same login")
	}
	if v.removes() {
		c.Flags().Bool("yes", false, yesHelp)
	}
	if v.audits() != "" {
		c.Flags().Uint64Var(&line, "audit", 0, "undo the action with this number in \"bsmtpd audit list\"")
	}
	return c
}

// stillHeld warns who has released the messages of an account whose queue is held as a whole.
func (a *app) stillHeld(c *cobra.Command, f *wire.Filter) {
	if f == nil || f.Account == "" {
		return
	}
	cl, err := a.client()
	if err != nil {
		return
	}
	name := "account/" + string(f.Account)
	if q, err := cl.Queue(c.Context(), name); err == nil && q.Hold != nil {
		a.note("the queue itself is still on hold; to release it: bsmtpd queue release %s", name)
	}
}

// stillSuspended warns who wants mail to go that a rule will stop again.
func (a *app) stillSuspended(c *cobra.Command, f *wire.Filter) {
	cl, err := a.client()
	if err != nil || f == nil || f.Account == "" && f.Rule == 0 {
		return
	}
	queue := ""
	if f.Account != "" {
		queue = "account/" + string(f.Account)
	}
	rules, _ := cl.Rules(c.Context(), queue)
	for _, r := range rules {
		if r.Action == "suspend" && !r.Ended && (f.Rule == 0 || f.Rule == r.ID) {
			a.note("rule %d still suspends %s; to remove it: bsmtpd rule remove %[1]d", r.ID, harmless(r.About))
		}
	}
}

// heldOneByOne warns who has released a queue whose messages are held themselves.
func (a *app) heldOneByOne(c *cobra.Command, cl *client.Client, queue string) {
	q, err := cl.Queue(c.Context(), queue)
	if err != nil || q.HeldMessages == 0 {
		return
	}
	which := "--queue " + queue
	if login, ok := strings.CutPrefix(queue, "account/"); ok {
		which = "--account " + login
	}
	a.note("%s still on hold individually; to release: bsmtpd queue release %s", plural(q.HeldMessages, "message")+isAre(q.HeldMessages), which)
}

// actOnArgs acts on the IDs that were named, or that are read for "-".
func (a *app) actOnArgs(c *cobra.Command, v verb, act wire.Action, args []string) error {
	if len(args) == 1 && args[0] == "-" {
		return a.actOnIDs(c, v, act, a.in)
	}
	return a.actOnIDs(c, v, act, strings.NewReader(strings.Join(args, "\n")))
}

// actOnQueues does one thing to whole queues.
func (a *app) actOnQueues(c *cobra.Command, v verb, act *wire.Action, queues []string) error {
	if v.queues() == "" {
		return usagef("%s applies to messages, not queues; use \"--queue %s\" to select a queue's messages", v.name, queues[0])
	}
	if act.DryRun {
		return usagef("--dry-run applies to messages and cannot be used with a queue name")
	}
	cl, err := a.client()
	if err != nil {
		return err
	}
	for _, q := range queues {
		switch v {
		case holdVerb:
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
				err = a.say(t, "queue %s: %s, %s", q, plural(t.Messages, "message"), text)
			}
			if err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		if err := a.say(map[string]string{v.done: q}, "queue %s %s", q, v.done); err != nil {
			return err
		}
		if v == releaseVerb {
			a.heldOneByOne(c, cl, q)
		}
	}
	return nil
}

// actOnIDs reads IDs, the first word of each line, and acts on them in batches,
// so that any number of them needs little memory.
func (a *app) actOnIDs(c *cobra.Command, v verb, act wire.Action, in io.Reader) error {
	var total wire.Progress
	lines := bufio.NewScanner(textfile.Text(in))
	for n := 1; lines.Scan(); n++ {
		f := strings.Fields(lines.Text())
		if len(f) == 0 {
			continue
		}
		id, err := mail.ParseID(f[0])
		if err != nil {
			if total.Seen > 0 {
				return fmt.Errorf("line %d: %w; %d earlier messages were %s", n, err, total.Done, v.done)
			}
			return usagef("%v%s", err, notAnID(f[0]))
		}
		act.IDs = append(act.IDs, id.String())
		if len(act.IDs) == wire.MaxIDs {
			if err := a.act(c, v, act, &total, 0); err != nil {
				return err
			}
			act.IDs = nil
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read queue IDs: %w", err)
	}
	if len(act.IDs) > 0 {
		if err := a.act(c, v, act, &total, 0); err != nil {
			return err
		}
	}
	return a.acted(v, &total, act.DryRun)
}

// notAnID guesses what somebody meant by a word that is no queue ID.
func notAnID(word string) string {
	if strings.EqualFold(word, allWord) {
		return "; to select all messages, use " + allWord
	}
	if login, err := parseLogin(word); err == nil {
		return fmt.Sprintf("; to select a customer's mail, use --account %s", login)
	}
	return ""
}

// expected counts what a filter matches where a person watches, so that the bar
// has an end; else it is 0 and costs nothing.
func (a *app) expected(c *cobra.Command, v verb, act wire.Action) (int64, error) {
	if act.DryRun || !isTerminal(a.err) {
		return 0, nil
	}
	cl, err := a.client()
	if err != nil {
		return 0, err
	}
	act.DryRun = true
	p, err := v.call(cl)(c.Context(), act, nil)
	return p.Seen, err
}

// act sends one action and adds what became of it to total. expected is how many
// messages it will be about, 0 where that is not known.
func (a *app) act(c *cobra.Command, v verb, act wire.Action, total *wire.Progress, expected int64) error {
	cl, err := a.client()
	if err != nil {
		return err
	}
	if total.Seen == 0 {
		if err := a.confirmWithoutTrash(c, v, cl, act); err != nil {
			return err
		}
	}
	meter := a.meter(v.done)
	defer meter.end()
	before := *total
	var alike reasons
	_, err = v.call(cl)(c.Context(), act, func(p wire.Progress) {
		for _, text := range p.Errors {
			if alike.more(text) {
				continue
			}
			meter.end()
			a.note("bsmtpd: %s", harmless(text))
		}
		if p.Waits != "" {
			meter.end()
			a.note("waiting up to 30 seconds: %s; press Ctrl-C to stop waiting", harmless(p.Waits))
			if v.name == holdVerb.name && act.Filter != nil && act.Filter.Account != "" {
				a.note("to hold the whole queue immediately, including new mail: bsmtpd queue hold account/%s", act.Filter.Account)
			}
		}
		total.Seen, total.Done, total.Bytes = before.Seen+p.Seen, before.Done+p.Done, before.Bytes+p.Bytes
		total.Missing, total.Failed, total.Barred = before.Missing+p.Missing, before.Failed+p.Failed, before.Barred+p.Barred
		total.MailboxCounts = before.MailboxCounts
		total.MailboxCounts.Add(p.MailboxCounts)
		meter.show(total.Done, expected)
	})
	meter.end()
	for _, why := range slices.Sorted(maps.Keys(alike)) {
		if n := alike[why] - maxAlike; n > 0 {
			a.note("bsmtpd: another %s: %s", plural(int64(n), "message"), harmless(why))
		}
	}
	if err != nil && c.Context().Err() != nil && !act.DryRun {
		if left, ok := undone(c.Context(), cl, v, act); ok && left == 0 {
			return fmt.Errorf("interrupted, but all messages were %s", v.done)
		} else if ok {
			return fmt.Errorf("interrupted: %s not yet %s; run the command again to finish", plural(left, "message")+isAre(left), v.done)
		}
		return fmt.Errorf("interrupted: at least %s %s; run the command again to finish", plural(total.Done, "message"), v.done)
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
func undone(ctx context.Context, cl *client.Client, v verb, act wire.Action) (left int64, ok bool) {
	states := map[string][]string{holdVerb.name: {wire.StateActive, wire.StateDeferred}, removeVerb.name: {""}, bounceVerb.name: {""}}[v.name]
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

// acted tells the sum and makes the exit code.
func (a *app) acted(v verb, total *wire.Progress, dryRun bool) error {
	total.DryRun, total.Final = dryRun, true
	text := fmt.Sprintf("%s %s", plural(total.Done, "message"), v.done)
	if dryRun {
		text = fmt.Sprintf("%s would be %s", plural(total.Done, "message"), v.done)
		if v == purgeVerb && total.Done > 0 {
			text += ", freeing " + size(total.Bytes) + " of disk space"
		}
	}
	text += mailboxEffect(v, total.MailboxCounts)
	defer a.noteSkippedMailboxes(v, total.SkippedMailboxes)
	if total.Barred > 0 {
		text += fmt.Sprintf("; %d can only be released by your provider", total.Barred)
	}
	if total.Missing > 0 {
		text += fmt.Sprintf("; %d not found", total.Missing)
	}
	if v.name == bounceVerb.name && total.Done > 0 && !a.json() {
		if dryRun {
			defer a.note("the senders would get a bounce, which cannot be recalled; \"queue remove\" sends no bounces")
		} else {
			defer a.note("each sender gets a bounce, except for the null sender; " +
				"\"queue requeue\" restores the mail within spool.trash_life, but cannot recall the bounces")
		}
	}
	if err := a.say(total, "%s", text); err != nil {
		return err
	}
	switch {
	case total.Failed > 0:
		return fmt.Errorf("%s could not be %s", plural(total.Failed, "message"), v.done)
	case total.Done == 0 && total.Barred > 0 && !dryRun:
		return mail.Fail(mail.Denied, "nothing was "+v.done)
	case total.Done == 0:
		return errNothing
	}
	return nil
}

func plural(n int64, what string) string {
	if n == 1 {
		return "1 " + what
	}
	if stem, ok := strings.CutSuffix(what, "y"); ok && !strings.ContainsAny(stem[len(stem)-1:], "aeo") { // entries, and days
		return fmt.Sprintf("%d %sies", n, stem)
	}
	if strings.HasSuffix(what, "s") {
		what += "e"
	}
	return fmt.Sprintf("%d %ss", n, what)
}
