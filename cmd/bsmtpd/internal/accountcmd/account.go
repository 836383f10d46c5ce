package accountcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailboxcmd"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// AccountCommand returns "bsmtpd account".
func AccountCommand(a *cli.App) *cobra.Command {
	return cli.Group("account", "Manage and troubleshoot customer accounts", "",
		accountAdd(a), accountSet(a), accountRoute(a), accountPassword(a), accountList(a), accountFind(a), accountShow(a), accountRemove(a),
		accountExplain(a), accountAudit(a), accountAdvice(a), accountInbox(a), accountImport(a), accountExport(a), accountMove(a), accountMoves(a))
}

func accountAdd(a *cli.App) *cobra.Command {
	var passwords routePasswordFlags
	c := &cobra.Command{
		Use:   "add LOGIN",
		Short: "Add an account",
		Example: `  bsmtpd account add jansen --address 192.0.2.10
  bsmtpd account add devries --route mail.devries.example:2525 --quota 5GiB --plan paid --locale nl`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			account := wire.Account{Login: login}
			if err := readFieldFlags(c, &account); err != nil {
				return err
			}
			if account.RoutePassword, account.FallbackRoutePassword, err = passwords.read(a); err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			result, err := cl.AddAccount(c.Context(), account)
			if err != nil {
				return err
			}
			if err := a.PrintResult(result, "account %s added", login); err != nil {
				return err
			}
			printNewQuota(c.Context(), a, cl, login)
			if result.Warning != "" && !a.JSON() {
				a.Note("warning: %s", output.Sanitize(result.Warning))
			}
			if account.Route == "" && len(account.Addresses) == 0 && len(account.Aliases) == 0 && !a.JSON() { // an alias implies a mailbox
				a.Note("warning: account %s has no route or IP address, so mail for its domains has nowhere to go unless they have their own route or use the mailbox; "+
					"to set a route: bsmtpd account set %[1]s --route HOST", login)
			}
			if account.Route == "" {
				return nil
			}
			warnIfRouteFails(c.Context(), a, cl, login, account.Route)
			return nil
		},
	}
	addFieldFlags(c, false)
	passwords.addTo(c)
	return c
}

const accountSetHelp = `Change the specified settings of one or more accounts. --address, --alias, --radius-name,
--relay-network and --send-as replace the whole list; --add-address, --remove-address and
similar flags change one entry. An empty value resets a spam filter setting to the
provider's default, for example --spam "".

Routes and sending servers follow a fixed address that is replaced in one command. If it
is only removed, its sending server ends, and its routes defer mail until they are set.
An import cannot set a route back to a former address; use --route afterward.

--route saves the route (the server to deliver to) even if that server does not accept
mail, but then prints a warning. To test a route before saving it, use
"bsmtpd account route".

--inactive ends in rejected mail. For an unpaid bill, suspend the account instead, which
keeps its mail and defers its submissions:

  printf 'login,suspended\njansen,yes\n' | bsmtpd account import --format csv -`

func accountSet(a *cli.App) *cobra.Command {
	var f accountSetFlags
	c := &cobra.Command{
		Use:   "set LOGIN...",
		Short: "Change account settings",
		Long:  accountSetHelp,
		Example: `  bsmtpd account set jansen --quota 5GiB
  bsmtpd account set jansen --route mail.jansen.example --add-address 192.0.2.11
  bsmtpd account set jansen --spam quarantine --greylist off
  bsmtpd account set school --mailboxes 50 --mailbox-space 100GiB
  bsmtpd account set jansen --inactive "contract ended"
  bsmtpd account set jansen --active`,
		Args: cli.OneOrMoreArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			patch, err := f.patch(a, c)
			if err != nil {
				return err
			}
			var filterOnly bool
			if patch.Filter, filterOnly, err = parseFilterFlags(c); err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			for _, arg := range args {
				login, err := a.ResolveLogin(arg)
				if err != nil {
					return err
				}
				var result any
				var modified bool
				warning, noEffect := "", ""
				if filterOnly { // customers may use this endpoint too
					var effective wire.EffectiveFilter
					effective, err = cl.SetAccountFilter(c.Context(), login, patch.Filter)
					result, modified, noEffect = effective, isFilterModified(&effective), effective.NoEffect
				} else {
					var changed wire.Put
					changed, err = cl.SetAccount(c.Context(), login, patch)
					result, modified, warning, noEffect = changed, changed.Modified, changed.Warning, changed.NoEffect
				}
				if err != nil {
					return err
				}
				if err := a.PrintResult(result, "account %s %s", login, formatModified(modified)); err != nil {
					return err
				}
				a.NoteSize("quota", patch.Quota)
				a.NoteSize("mailbox space", patch.MailboxSpace)
				if warning != "" && !a.JSON() {
					a.Note("warning: %s", output.Sanitize(warning))
				}
				a.Warn(noEffect)
				if filterOnly || noEffect == "" { // otherwise noEffect already covers empty lists
					warnNoRecipientList(a, patch.Filter, func() (wire.EffectiveFilter, error) { return cl.AccountFilter(c.Context(), login) })
				}
				if patch.Route != nil {
					warnIfRouteFails(c.Context(), a, cl, login, *patch.Route)
				}
			}
			return nil
		},
	}
	f.addTo(c)
	return c
}

func formatQuota(bytes int64) string {
	if bytes == 0 {
		return "default"
	}
	return output.Size(bytes)
}

func formatActive(inactive string) string {
	if inactive == "" {
		return "active"
	}
	return "inactive: " + inactive
}

func accountShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show {LOGIN|ADDRESS|DOMAIN}...",
		Short:   "Show accounts with their domains and storage usage",
		Example: "  bsmtpd account show jansen\n  bsmtpd account show info@jansen.example",
		Args:    cli.OneOrMoreArgs("LOGIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			for i, arg := range args {
				login, err := resolveAccount(c.Context(), cl, arg)
				if err != nil {
					return err
				}
				info, err := cl.Account(c.Context(), login)
				if err != nil {
					return err
				}
				if a.JSON() {
					err = a.PrintJSON(info)
				} else if info.Owner != "" {
					err = mailboxcmd.Show(c.Context(), a, cl, string(login))
				} else {
					if i > 0 {
						a.Println()
					}
					err = showAccount(c.Context(), a, cl, &info)
					var f wire.EffectiveFilter
					if err == nil {
						f, err = cl.AccountFilter(c.Context(), login)
					}
					if err == nil {
						err = showAccountFilter(a, &f)
					}
				}
				if err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

func showAccount(ctx context.Context, a *cli.App, cl *client.Client, info *wire.AccountInfo) error {
	now := time.Now()
	sheet := a.Sheet()
	sheet.Line("login", string(info.Login))
	sheet.Line("state", listSuspended(ctx, cl).formatState(&info.Account))
	if info.Move != "" {
		sheet.Line("move", info.Move)
	}
	for _, f := range wire.AccountFields {
		showField(sheet, info, &f, now)
	}
	sheet.Line(a.Label("storage", "holds"), fmt.Sprintf("%s, %s of %s", output.Plural(info.Messages, "message"), output.Size(info.UsedBytes), output.Size(info.QuotaBytes)))
	for _, d := range info.Domains {
		sheet.Line("domain", formatDomainLine(a, &d))
	}
	if err := showMailboxes(ctx, cl, sheet, info); err != nil {
		return err
	}
	sheet.Line("created", output.Since(now, info.Created))
	sheet.Line("changed", output.Since(now, info.Changed))
	return sheet.Flush()
}

// showField adds one field of an account to its description, unless it is empty.
func showField(sheet *output.Sheet, info *wire.AccountInfo, f *wire.AccountField, now time.Time) {
	switch {
	case f.Name == "outage_notice":
		showOutageNotice(sheet, info, now)
	case f.Name == "quota":
		sheet.Line(f.Show, formatQuota(info.Quota))
	case f.Name == "when_full":
		if info.WhenFull != "" || info.DefersWhenFull {
			sheet.Line(f.Show, formatWhenFull(info))
		}
	case f.Show != "":
		for _, line := range f.Lines(&info.Account) {
			sheet.Line(f.Show, line)
		}
	}
}

// showOutageNotice adds an account's outage notice to its description, unless it is off by default.
func showOutageNotice(sheet *output.Sheet, info *wire.AccountInfo, now time.Time) {
	switch o := &info.Outage; {
	case o.After != "" && info.OutageNotice == nil:
		sheet.Line("outage notice", "after "+o.After+" (default)")
	case o.After != "":
		sheet.Line("outage notice", "after "+o.After)
	case info.OutageNotice != nil:
		sheet.Line("outage notice", "off")
	}
	if info.Outage.Warning != "" {
		sheet.Line("  warning", info.Outage.Warning)
	}
	if !info.Outage.Since.IsZero() {
		sheet.Line("  reported", "down since "+output.Since(now, info.Outage.Since))
	}
}

func accountRemove(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "remove LOGIN...",
		Short: "Remove accounts that have no domains or mail",
		Long: `Remove accounts. An account that still has domains or mail cannot be removed. That
includes its quarantine and the mail in its users' mailboxes. The refusal changes nothing,
and lists everything that is in the way, with the commands.

Removal deletes the account's settings and mail history, so its messages can no longer be
traced. The audit log is kept. The customer's deleted mail and removed domains (see
"bsmtpd domain removed") can be restored only from a backup, with
"bsmtpd backup restore --account LOGIN".

To stop accepting mail without deleting anything, use
"bsmtpd account set LOGIN --inactive REASON".`,
		Example: "  bsmtpd account remove jansen",
		Args:    cli.OneOrMoreArgs("LOGIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			for _, arg := range args {
				login, err := cli.ParseLogin(arg)
				if err != nil {
					return err
				}
				report, err := previewAccountRemoval(c.Context(), a, cl, login, yes)
				if err != nil {
					return err
				}
				if err := cl.RemoveAccount(c.Context(), login); err != nil {
					return err
				}
				if err := a.PrintResult(map[string]mail.Login{"removed": login}, "account %s removed", login); err != nil {
					return err
				}
				report()
			}
			return nil
		}),
	}
	cli.AddYesFlag(c, &yes)
	return c
}
