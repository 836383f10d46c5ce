package queuecmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// actionFlags holds the flags of a queue action.
type actionFlags struct {
	FilterFlags
	dryRun, deleted, formerAccount bool
	reason                         string
	auditSeq                       uint64
}

func queueAction(a *cli.App, action Action) *cobra.Command {
	var f actionFlags
	allHelp := "all queued messages, including those on hold"
	if action.appliesToTrash() {
		allHelp = "all messages in the trash"
	}
	operands := "ID... | -"
	if action.queueHelp() != "" {
		operands += " | QUEUE..."
	}
	c := &cobra.Command{
		Use:   action.Name + " {" + operands + " | --account LOGIN | --domain DOMAIN | ... | " + AllKeyword + "}",
		Short: action.Short,
		Long: action.Short + ".\n\n" + strings.TrimSpace(action.Long+`

Select messages in one of these ways:

  ID...   by queue ID; account/LOGIN:ID selects only that queue's copy
  -       by IDs from standard input, one per line
  flags   as in "bsmtpd queue search"; all conditions must match
  `+AllKeyword+`     `+allHelp+`

With --state or --sent, `+AllKeyword+` selects all such messages instead.
--dry-run `+action.dryRunHelp()+"."+action.queueHelp()+action.auditHelp()+action.mailboxHelp()+`

Exit code 3 means that nothing matched.`),
		Example: fmt.Sprintf(`  bsmtpd queue %[1]s 000000000S002
  bsmtpd queue %[1]s --account jansen --dry-run
  bsmtpd queue %[1]s --sender @spam.example
  bsmtpd queue %[1]s %[2]s`, action.Name, AllKeyword),
		RunE: func(c *cobra.Command, args []string) error { return f.run(a, c, action, args) },
	}
	f.addTo(c, action)
	return c
}

// run applies the action to the messages or queues that the flags and args select.
func (f *actionFlags) run(a *cli.App, c *cobra.Command, action Action, args []string) error {
	req := wire.Action{Action: action.Name, DryRun: f.dryRun, Reason: f.reason, Deleted: f.deleted, FormerAccount: f.formerAccount}
	filter, err := f.Filter(a)
	if err != nil {
		return err
	}
	byFilter := !f.IsEmpty()
	if c.Flags().Changed("audit") {
		if byFilter || f.deleted || len(args) > 0 || f.auditSeq == 0 {
			return cli.Usagef("--audit needs an entry number from \"bsmtpd audit list\" and cannot be combined with another selection")
		}
		return undoAudit(a, c, action, req, f.auditSeq)
	}
	byState := byFilter && filter == wire.Filter{State: filter.State, Way: filter.Way} // also with --older 0
	narrowsIDs := filter == wire.Filter{State: wire.StateQueued} || filter == wire.Filter{State: wire.StateMailbox}
	switch {
	case byState && len(args) == 1 && args[0] == AllKeyword:
		req.All, req.Filter = true, &filter
	case byState && len(args) == 0 && f.sent:
		return cli.Usagef("--sent alone selects the outbound mail of every customer; add --account LOGIN, or %s to confirm", AllKeyword)
	case byState && len(args) == 0:
		return cli.Usagef("--state alone, or a minimum age or size of 0, selects every such message; add %s to confirm", AllKeyword)
	case byState && narrowsIDs:
		req.Filter = &filter
		return ActOnArgs(a, c, action, req, args)
	case byFilter && len(args) > 0:
		return cli.Usagef("select messages by ID or with flags, not both; only --state queued or mailbox can be combined with IDs")
	case byFilter:
		if action.appliesToTrash() && filter.State == "" {
			filter.State = wire.StateTrash
		}
		req.Filter = &filter
	case len(args) == 0:
		return cli.Usagef("no messages selected; give IDs, -, flags such as --account LOGIN or --domain DOMAIN, or %s for all messages", AllKeyword)
	case len(args) == 1 && args[0] == AllKeyword:
		req.All = true
		if action.appliesToTrash() {
			req.Filter = &wire.Filter{State: wire.StateTrash}
		}
	case strings.Contains(args[0], "/") && queuePrefix(args[0]) == "":
		return actOnQueues(a, c, action, &req, args)
	default:
		return ActOnArgs(a, c, action, req, args)
	}
	var total wire.Progress
	expected, err := CountSelected(a, c, action, req)
	if err != nil {
		return err
	}
	if err := RunAction(a, c, action, req, &total, expected); err != nil {
		return err
	}
	if total.Seen == 0 {
		defer f.NoteEnvelopeOnly(a)
	}
	return PrintActionResult(a, c, action, &total, f.dryRun)
}

// addTo adds the flags that apply to the action.
func (f *actionFlags) addTo(c *cobra.Command, action Action) {
	f.FilterFlags.addTo(c)
	c.Flags().BoolVarP(&f.dryRun, "dry-run", "n", false, "only count the matching messages")
	if action == rescanAction {
		c.Flags().Lookup("dry-run").Usage = "scan the messages, but change nothing"
		c.Flags().Lookup("queue").Usage = "match this queue: account/LOGIN"
		c.Flags().Lookup("state").Usage = "match this state: queued, hold, " + wire.StateDeferred
		c.Flags().Lookup("account").Usage = "match mail addressed to this account"
		for _, name := range []string{"folder", "held-for", "sent", "sent-by"} { // stored and outbound mail are never rescanned
			c.Flags().Lookup(name).Hidden = true
		}
	} else {
		c.Flags().StringVar(&f.reason, "reason", "", "reason to record in the audit log and show with held messages")
	}
	if action.appliesToTrash() {
		c.Flags().BoolVar(&f.deleted, "deleted", false, "only mail that customers have deleted by POP3, IMAP or webmail")
	}
	if action == RequeueAction {
		c.Flags().BoolVar(&f.formerAccount, "former-account", false, "restore a removed account's mail to the new account with the same login")
	}
	if action.movesToTrash() {
		c.Flags().Bool("yes", false, cli.YesHelp)
	}
	if action.auditHelp() != "" {
		c.Flags().Uint64Var(&f.auditSeq, "audit", 0, "undo the action with this number in \"bsmtpd audit list\"")
	}
}
