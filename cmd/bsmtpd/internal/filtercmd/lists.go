package filtercmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
	"bsmtpd/mail"
)

// listKind holds the texts that differ between "bsmtpd block" and "bsmtpd allow".
type listKind struct{ name, pastTense, short, long, exampleSender, exampleReason string }

var (
	blocklist = listKind{wire.ListBlock, "blocked", "Manage the blocklist",
		`Mail that matches the blocklist is rejected during the SMTP session. Global entries apply
to all customers. A customer can override a global entry with an entry of their own,
unless the global entry was added with --final.

For customers with the spam filter, entries also match the From header. Blocking a company's
domain therefore also blocks the newsletters and invoices that a mailing service sends for it
with a different envelope sender.`, "spammer@example.net", "flood since 9:00"}
	allowlist = listKind{wire.ListAllow, "allowed", "Manage the allowlist",
		`Mail that matches the allowlist is accepted regardless of its spam score. Sender addresses
can be forged, so a sender or domain entry applies only if SPF or DKIM authenticates the
domain. For customers with the spam filter, entries match the From header as well as the
envelope sender. For a web form that sends as the customer's own domain, allow the IP
address of its server instead.

The allowlist never overrides attachment, macro or virus blocking. To receive a blocked
file type, turn off its setting (see "bsmtpd domain set --help").`, "friend@example.net", "false positive"}
)

// allowlistCaveat is printed whenever allowlist entries are listed or added.
const allowlistCaveat = `The allowlist does not override attachment, macro or virus blocking. To receive a blocked
file type, turn off its setting, for example: bsmtpd domain set DOMAIN --windows-programs off`

// printAllowlistCaveat prints allowlistCaveat if kind is the allowlist, except with JSON output.
func printAllowlistCaveat(a *cli.App, kind listKind) {
	if kind == allowlist && !a.JSON() {
		a.Note(allowlistCaveat)
	}
}

const senderHelp = `SENDER is an email address (spammer@example.net), a domain including its subdomains
(example.net or @example.net), a client IP address (192.0.2.1) or a network
(192.0.2.0/24).`

// AllowCommand returns "bsmtpd allow".
func AllowCommand(a *cli.App) *cobra.Command { return listCommand(a, allowlist) }

// BlockCommand returns "bsmtpd block".
func BlockCommand(a *cli.App) *cobra.Command { return listCommand(a, blocklist) }

func listCommand(a *cli.App, kind listKind) *cobra.Command {
	return cli.Group(kind.name, kind.short, kind.long+"\n\n"+senderHelp, listAdd(a, kind), listRemove(a, kind), listEntries(a, kind), listImport(a, kind), listExport(a, kind))
}

// ownerFlags selects the list of an account or domain. The default is the global list.
type ownerFlags struct{ account, domain string }

func (f *ownerFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.account, "account", "", "use this account's list (default: the global list)")
	c.Flags().StringVar(&f.domain, "domain", "", "use this customer domain's list")
}

func (f *ownerFlags) filter(kind listKind) (client.ListFilter, error) {
	login, err := cli.ParseLogin(f.account)
	if err != nil {
		return client.ListFilter{}, err
	}
	if f.domain != "" {
		if _, err := cli.ParseDomain(f.domain); err != nil {
			return client.ListFilter{}, err
		}
	}
	return client.ListFilter{Account: string(login), Domain: f.domain, List: kind.name}, nil
}

// parseExpiry converts --for to an expiry time, or to the zero time if it is empty.
func parseExpiry(duration string) (time.Time, error) {
	if duration == "" {
		return time.Time{}, nil
	}
	d, err := mail.ParseDuration(duration)
	if err != nil {
		return time.Time{}, cli.Usagef("--for: %v", err)
	}
	return time.Now().Add(d), nil
}

func listAdd(a *cli.App, kind listKind) *cobra.Command {
	var f ownerFlags
	var p wire.ListPut
	var duration, queued string
	c := &cobra.Command{
		Use:   "add SENDER...",
		Short: "Add entries to the " + kind.name + "list",
		Long:  "Add entries to the " + kind.name + "list" + ".\n\n" + kind.long + "\n\n" + senderHelp,
		Example: fmt.Sprintf(`  bsmtpd %[1]s add %[2]s --reason "%[3]s" --for 24h
  bsmtpd %[1]s add 192.0.2.0/24 --account jansen`, kind.name, kind.exampleSender, kind.exampleReason),
		Args: cli.OneOrMoreArgs("SENDER"),
		RunE: func(c *cobra.Command, args []string) error {
			owner, err := f.filter(kind)
			if err != nil {
				return err
			}
			p.List, p.Account, p.Domain = kind.name, mail.Login(owner.Account), mail.Domain(owner.Domain)
			if p.Until, err = parseExpiry(duration); err != nil {
				return err
			}
			action, err := parseQueuedAction(queued)
			if err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			for _, sender := range args {
				p.Whom = cli.BareAddress(sender)
				result, err := cl.PutEntry(c.Context(), p)
				if err != nil {
					return err
				}
				if err := a.PrintResult(result, "%s", formatAdded(kind, &result, p.DryRun)); err != nil {
					return err
				}
				printListWarnings(a, &result)
				if action.Name == "" {
					continue
				}
				if err := actOnQueuedMail(a, c, action, &result.Entry, p.DryRun); err != nil {
					return err
				}
			}
			printAllowlistCaveat(a, kind)
			return nil
		},
	}
	f.addTo(c)
	s := c.Flags()
	s.StringVar(&p.Reason, "reason", "", "reason; visible to the customer if the entry is on their list")
	s.StringVar(&duration, "for", "", "expire after this duration, such as 30m, 24h or 7d (default: never)")
	s.BoolVar(&p.Final, "final", false, "prevent customers' entries from overriding this entry")
	s.BoolVar(&p.Sure, "force", false, "add the entry even if it covers a top-level domain or very large network, or blocks a customer or your own domain")
	s.BoolVarP(&p.DryRun, "dry-run", "n", false, "show the result without making changes")
	if kind == blocklist {
		s.StringVar(&queued, "queued", "", "action for matching mail that is already queued: hold or remove (default: deliver it); mailboxes are not affected")
		c.Example += "\n  bsmtpd block add spammer@example.net --reason flood --queued hold --dry-run"
	}
	return c
}

// parseQueuedAction parses --queued. It is called before any entry is added, so that an invalid value changes
// nothing.
func parseQueuedAction(value string) (queuecmd.Action, error) {
	var action queuecmd.Action
	switch value {
	case "":
		return action, nil
	case queuecmd.HoldAction.Name:
		action = queuecmd.HoldAction
	case queuecmd.RemoveAction.Name:
		action = queuecmd.RemoveAction
	default:
		return action, cli.Usagef("--queued %s: use hold or remove", value)
	}
	return action, nil
}

// actOnQueuedMail applies a queue action to the queued mail that matches the blocklist entry e.
func actOnQueuedMail(a *cli.App, c *cobra.Command, action queuecmd.Action, e *wire.ListEntry, dryRun bool) error {
	req := wire.Action{Action: action.Name, DryRun: dryRun, Reason: strings.TrimSuffix("sender is blocked: "+e.Reason, ": "),
		Filter: &wire.Filter{Whom: e.Whom, Account: e.Account, Domain: string(e.Domain)}}
	expected, err := queuecmd.CountSelected(a, c, action, req)
	if err != nil {
		return err
	}
	var total wire.Progress
	if err := queuecmd.RunAction(a, c, action, req, &total, expected); err != nil {
		return fmt.Errorf("%s is blocked, but the queued mail could not be %s: %w", e.Whom, action.PastTense, err)
	}
	err = queuecmd.PrintActionResult(a, c, action, &total, dryRun)
	if errors.Is(err, cli.ErrNoMatch) {
		return nil
	}
	if err == nil && action.Name == queuecmd.HoldAction.Name && !dryRun && !a.JSON() {
		flag, _ := cli.ParseClientAddress(e.Whom)
		switch {
		case flag != "":
			flag = "--client " + flag
		case strings.Contains(e.Whom, "@"):
			flag = "--sender " + e.Whom
		default:
			flag = "--sender @" + e.Whom
		}
		a.Note("the messages stay on hold after the block ends; to release them, run: bsmtpd queue release %s", flag)
	}
	return err
}

func formatAdded(kind listKind, result *wire.ListResult, dryRun bool) string {
	verb := "is"
	if dryRun {
		verb = "would be"
	}
	text := fmt.Sprintf("%s %s %s%s", result.Entry.Whom, verb, kind.pastTense, formatScope(&result.Entry))
	if result.HasWarning(wire.ListOverridden) || result.HasWarning(wire.ListOwnDomain) {
		text = fmt.Sprintf("%s %s on the %slist%s", result.Entry.Whom, verb, kind.name, formatScope(&result.Entry))
	}
	if !result.Entry.Until.IsZero() {
		text += " until " + output.Timestamp(result.Entry.Until)
	}
	if result.Was != nil && result.Was.List != result.Entry.List {
		text += fmt.Sprintf("; previously on the %slist", result.Was.List)
	}
	return text
}

func formatRemoved(kind listKind, result *wire.ListResult) string {
	if len(result.Warnings) > 0 {
		return fmt.Sprintf("%s is no longer on the %slist%s", result.Entry.Whom, kind.name, formatScope(&result.Entry))
	}
	return fmt.Sprintf("%s is no longer %s%s", result.Entry.Whom, kind.pastTense, formatScope(&result.Entry))
}

func printListWarnings(a *cli.App, result *wire.ListResult) {
	for _, w := range result.Warnings {
		a.Warn(w.Text)
	}
}

func formatScope(e *wire.ListEntry) string {
	switch {
	case e.Domain != "":
		return " for domain " + string(e.Domain)
	case e.Account != "":
		return " for account " + string(e.Account)
	}
	return " for all accounts"
}

func listRemove(a *cli.App, kind listKind) *cobra.Command {
	var f ownerFlags
	var reason string
	c := &cobra.Command{
		Use:     "remove SENDER...",
		Short:   "Remove entries",
		Example: fmt.Sprintf("  bsmtpd %s remove %s", kind.name, kind.exampleSender),
		Args:    cli.OneOrMoreArgs("SENDER"),
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := f.filter(kind)
			if err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			for _, sender := range args {
				filter.Whom = cli.BareAddress(sender)
				result, err := cl.RemoveEntry(c.Context(), filter, reason)
				if mail.KindOf(err) == mail.NotFound && filter.Account+filter.Domain == "" {
					return fmt.Errorf("%w\nthis searched only the global list; to search customers' lists, run: bsmtpd %s list %s --all",
						err, kind.name, filter.Whom)
				}
				if err != nil {
					return err
				}
				if err := a.PrintResult(result, "%s", formatRemoved(kind, &result)); err != nil {
					return err
				}
				printListWarnings(a, &result)
			}
			return nil
		},
	}
	f.addTo(c)
	cli.AddReasonFlag(c, &reason)
	return c
}

func listEntries(a *cli.App, kind listKind) *cobra.Command {
	var f ownerFlags
	var all bool
	c := &cobra.Command{
		Use:   "list [SENDER]",
		Short: "List " + kind.pastTense + " senders, or the entries that match a sender",
		Example: fmt.Sprintf(`  bsmtpd %[1]s list
  bsmtpd %[1]s list anna@mail.example.net --all`, kind.name),
		Args: cli.OptionalArgs("SENDER"),
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := f.filter(kind)
			if err != nil {
				return err
			}
			if filter.All = all; len(args) == 1 {
				filter.Whom = cli.BareAddress(args[0])
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			t, n := a.Table(a.Label("SENDER", "WHOM"), a.Label("SCOPE", "FOR"), "BY", "SINCE", "UNTIL", "REASON"), 0
			for e, err := range cl.Entries(c.Context(), filter) {
				if err != nil {
					return errors.Join(t.Flush(), err)
				}
				n++
				if a.JSON() {
					if err := a.PrintJSON(e); err != nil {
						return err
					}
					continue
				}
				scope := strings.TrimPrefix(strings.TrimPrefix(formatScope(&e), " for "), "account ")
				if e.Account == "" && e.Domain == "" {
					scope = a.Label(scope, "everybody")
				}
				if e.Final {
					scope += " (final)"
				}
				t.Row(e.Whom, scope, e.By, output.Timestamp(e.At), output.Timestamp(e.Until), e.Reason)
			}
			if n == 0 && !all && filter.Account+filter.Domain == "" {
				return a.NoMatch("no globally %s senders found; use --all to include customers' entries", kind.pastTense)
			}
			if n == 0 {
				return a.NoMatch("no %s senders found", kind.pastTense)
			}
			err = t.Flush()
			printAllowlistCaveat(a, kind)
			return err
		},
	}
	f.addTo(c)
	c.Flags().BoolVar(&all, "all", false, "include all customers' entries")
	return c
}

func listImport(a *cli.App, kind listKind) *cobra.Command {
	var f ownerFlags
	var p wire.ListPut
	c := &cobra.Command{
		Use:   "import FILE|-",
		Short: "Import entries from a file",
		Long: `Import entries from a file ("-" reads standard input). The supported formats are:

  - a CSV table with the column "whom" (address, domain or network) and the optional
    columns "list" (block or allow), "account", "domain", "final" (if yes, customers
    cannot override the entry), "reason" and "until" (expiry date)
  - the output of "bsmtpd ` + kind.name + ` list -o json"
  - plain lists of senders or networks, one per line
  - Postfix and Sendmail access maps
  - SpamAssassin whitelist_from and blacklist_from lines

A sender that is listed without an action is ` + kind.pastTense + `. Access map actions that neither
block nor allow, such as FILTER or WARN, are reported and skipped. Any text after the
action, or after a #, is stored as the entry's reason.

In a CSV file without a header, a row holds a sender, an optional action and the reason.`,
		Example: fmt.Sprintf("  bsmtpd %s import /etc/postfix/sender_access --dry-run", kind.name),
		Args:    cli.ExactArgs("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := f.filter(kind)
			if err != nil {
				return err
			}
			in, err := a.Open(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			cl, err := a.Client()
			if err != nil {
				return err
			}
			last, err := cl.ImportEntries(c.Context(), client.SizedReader{Reader: in, Size: a.FileSize(args[0])}, args[0], filter, p, func(p wire.Progress) {
				for _, text := range p.Errors {
					a.Note("bsmtpd: %s", output.Sanitize(text))
				}
			})
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			last.Errors = nil
			if err := a.PrintResult(last, "%s", cli.ImportSummary("entry", last)); err != nil {
				return err
			}
			printAllowlistCaveat(a, kind)
			if last.Failed > 0 {
				return fmt.Errorf("%s: %s not imported", args[0], output.Plural(last.Failed, "record"))
			}
			return nil
		},
	}
	f.addTo(c)
	s := c.Flags()
	s.StringVar(&p.Reason, "reason", "", "reason for entries that have none; customers see those on their lists")
	s.BoolVar(&p.Sure, "force", false, "import entries even if they cover a top-level domain or very large network, or block a customer or your own domain")
	s.BoolVarP(&p.DryRun, "dry-run", "n", false, "show the result without making changes")
	return c
}

func listExport(a *cli.App, kind listKind) *cobra.Command {
	var f ownerFlags
	var all bool
	c := &cobra.Command{
		Use:     "export",
		Short:   "Export entries to standard output as CSV",
		Example: fmt.Sprintf("  bsmtpd %[1]s export --all > %[1]s.csv", kind.name),
		Args:    cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			filter, err := f.filter(kind)
			if err != nil {
				return err
			}
			filter.All = all
			cl, err := a.Client()
			if err != nil {
				return err
			}
			return cl.ExportEntries(c.Context(), a.Out, filter)
		},
	}
	f.addTo(c)
	c.Flags().BoolVar(&all, "all", false, "include all customers' entries")
	return c
}
