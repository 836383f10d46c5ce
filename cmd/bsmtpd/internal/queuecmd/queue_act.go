package queuecmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func queueAct(a *cli.App, v Verb) *cobra.Command {
	var f FilterFlags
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
		Use:   v.Name + " {" + operands + " | --account LOGIN | --domain DOMAIN | ... | " + AllWord + "}",
		Short: v.Short,
		Long: v.Short + ".\n\n" + strings.TrimSpace(v.Long+`

Select messages in one of these ways:

  ID...   by queue ID
  -       by IDs from standard input, one per line
  flags   as in "bsmtpd queue search"; all conditions must match
  `+AllWord+`     `+all+`

With --state, `+AllWord+` selects all messages in that state instead.
--dry-run only counts the selected messages.`+v.queues()+v.audits()+v.mailboxHelp()+`

Exit code 3 means that nothing matched.`),
		Example: fmt.Sprintf(`  bsmtpd queue %[1]s 000000000S002
  bsmtpd queue %[1]s --account jansen --dry-run
  bsmtpd queue search%[3]s --sender @spam.example -q | bsmtpd queue %[1]s -
  bsmtpd queue %[1]s %[2]s`, v.Name, AllWord, v.state()),
		RunE: func(c *cobra.Command, args []string) error {
			act := wire.Action{Action: v.Name, DryRun: dryRun, Reason: why, Deleted: deleted, FormerAccount: formerAccount}
			filter, err := f.Filter()
			if err != nil {
				return err
			}
			byFilter := f != (FilterFlags{})
			if c.Flags().Changed("audit") {
				if byFilter || deleted || len(args) > 0 || line == 0 {
					return cli.Usagef("--audit needs an entry number from \"bsmtpd audit list\" and cannot be combined with another selection")
				}
				return undoAudit(a, c, v, act, line)
			}
			byState := byFilter && f == (FilterFlags{state: f.state})
			switch {
			case byState && len(args) == 1 && args[0] == AllWord:
				act.All, act.Filter = true, &filter
			case byState && len(args) == 0:
				return cli.Usagef("--state alone selects every message in that state; add %s to confirm", AllWord)
			case byFilter && len(args) > 0:
				return cli.Usagef("select messages by ID or with flags, not both")
			case byFilter:
				if v.ofRemoved() && filter.State == "" {
					filter.State = wire.StateTrash
				}
				act.Filter = &filter
			case len(args) == 0:
				return cli.Usagef("no messages selected; give IDs, -, flags such as --account LOGIN or --domain DOMAIN, or %s for all messages", AllWord)
			case len(args) == 1 && args[0] == AllWord:
				act.All = true
				if v.ofRemoved() {
					act.Filter = &wire.Filter{State: wire.StateTrash}
				}
			case strings.Contains(args[0], "/"):
				return actOnQueues(a, c, v, &act, args)
			default:
				return ActOnArgs(a, c, v, act, args)
			}
			var total wire.Progress
			expected, err := CountSelected(a, c, v, act)
			if err != nil {
				return err
			}
			if err := Act(a, c, v, act, &total, expected); err != nil {
				return err
			}
			if v == releaseVerb && !dryRun {
				stillHeld(a, c, act.Filter)
			}
			if (v == releaseVerb || v == RetryVerb) && !dryRun {
				stillSuspended(a, c, act.Filter)
			}
			return PrintActionResult(a, v, &total, dryRun)
		},
	}
	f.add(c)
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only count the matching messages")
	c.Flags().StringVar(&why, "reason", "", "reason to record in the audit log and show with held messages")
	if v.ofRemoved() {
		c.Flags().BoolVar(&deleted, "deleted", false, "only mail that customers have deleted by POP3, IMAP or webmail")
	}
	if v == RequeueVerb {
		c.Flags().BoolVar(&formerAccount, "former-account", false, "restore a removed account's mail to the new account with the same login")
	}
	if v.removes() {
		c.Flags().Bool("yes", false, cli.YesHelp)
	}
	if v.audits() != "" {
		c.Flags().Uint64Var(&line, "audit", 0, "undo the action with this number in \"bsmtpd audit list\"")
	}
	return c
}

// stillHeld warns who has released the messages of an account whose queue is held as a whole.
func stillHeld(a *cli.App, c *cobra.Command, f *wire.Filter) {
	if f == nil || f.Account == "" {
		return
	}
	cl, err := a.Client()
	if err != nil {
		return
	}
	name := "account/" + string(f.Account)
	if q, err := cl.Queue(c.Context(), name); err == nil && q.Hold != nil {
		a.Note("the queue itself is still on hold; to release it: bsmtpd queue release %s", name)
	}
}

// stillSuspended warns who wants mail to go that a rule will stop again.
func stillSuspended(a *cli.App, c *cobra.Command, f *wire.Filter) {
	cl, err := a.Client()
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
			a.Note("rule %d still suspends %s; to remove it: bsmtpd rule remove %[1]d", r.ID, output.Sanitize(r.About))
		}
	}
}

// heldOneByOne warns who has released a queue whose messages are held themselves.
func heldOneByOne(a *cli.App, c *cobra.Command, cl *client.Client, queue string) {
	q, err := cl.Queue(c.Context(), queue)
	if err != nil || q.HeldMessages == 0 {
		return
	}
	which := "--queue " + queue
	if login, ok := strings.CutPrefix(queue, "account/"); ok {
		which = "--account " + login
	}
	a.Note("%s still on hold individually; to release: bsmtpd queue release %s", output.Plural(q.HeldMessages, "message")+isAre(q.HeldMessages), which)
}
