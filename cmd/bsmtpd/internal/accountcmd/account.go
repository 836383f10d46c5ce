package accountcmd

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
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

// accountFlags are the flags that describe an account.
type accountFlags struct {
	addresses, aliases                             []string
	addAddresses, removeAddresses                  []string
	addAliases, removeAliases                      []string
	radiusNames, addRADIUSNames, removeRADIUSNames []string
	route, quota, plan, access                     string
	contact, locale, inactive, whenFull            string
	outageNotice                                   string
	active, filtered                               bool
	routing                                        routingFlags
	mailboxes                                      mailboxFlags
}

func (f *accountFlags) addTo(c *cobra.Command) {
	s := c.Flags()
	s.StringArrayVar(&f.addresses, "address", nil, "the customer's fixed (static) IP address (repeatable)")
	s.StringArrayVar(&f.aliases, "alias", nil, "extra email address at the provider's domains, given as the part before the @ (repeatable)")
	s.StringArrayVar(&f.radiusNames, "radius-name", nil, "user name with which the customer's line logs in, if it is not the login (repeatable)")
	s.StringVar(&f.route, "route", "", routeHelp+" (default: the first fixed address, port 25)")
	s.StringVar(&f.quota, "quota", "", "storage quota for queue and mailbox combined, such as 20MiB or 1GiB (0 for the server default)")
	s.StringVar(&f.whenFull, "when-full", "",
		"reply to new mail while the quota is full: reject (552), defer (452, so senders retry) or default (quota.when_full)")
	s.StringVar(&f.plan, "plan", "", "service plan, which sets the sending limits and price: free or paid")
	s.StringVar(&f.access, "access", "", "connection type: dialup, isdn or adsl")
	s.StringVar(&f.contact, "contact", "", "email address of the technical contact")
	s.StringVar(&f.outageNotice, "outage-notice", "", "notify the contact when the server has taken no mail for this time, such as 2h; or off, or default")
	s.StringVar(&f.locale, "locale", "", "language of customer notifications: en or nl")
	s.StringVar(&f.inactive, "inactive", "", "disable the account with this reason; its mail is deferred for spool.trash_retention, then rejected")
	s.BoolVar(&f.filtered, "filtered", false, "enable the spam filter")
	f.routing.addToAccount(c)
}

// check validates the flags before the server does, so that a typo is reported as a usage error.
func (f *accountFlags) check() error {
	for _, list := range [][]string{f.addresses, f.addAddresses, f.removeAddresses} {
		for _, s := range list {
			if _, err := netip.ParseAddr(s); err != nil {
				return cli.Usagef("address %q is not an IP address", s)
			}
		}
	}
	for _, c := range []struct {
		flag, value string
		allowed     []string
	}{{"plan", f.plan, []string{"free", "paid"}}, {"access", f.access, []string{"dialup", "isdn", "adsl"}}, {"locale", f.locale, []string{"en", "nl"}},
		{"when-full", f.whenFull, []string{"reject", "defer", "default"}}} {
		if c.value != "" && !slices.Contains(c.allowed, c.value) {
			return cli.Usagef("--%s %s: use %s", c.flag, c.value, strings.Join(c.allowed, ", "))
		}
	}
	if _, err := mail.ParseAddress(f.contact); f.contact != "" && err != nil {
		return cli.Usagef("--contact: %v", err)
	}
	if err := cmp.Or(cli.CheckInactive(f.inactive), checkRoute(f.route), f.routing.check()); err != nil {
		return err
	}
	_, err := cli.ParseQuota("--quota", f.quota)
	return err
}

func accountAdd(a *cli.App) *cobra.Command {
	var f accountFlags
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
			if err := f.check(); err != nil {
				return err
			}
			quota, _ := cli.ParseQuota("--quota", f.quota)
			account := wire.Account{Login: login, Addresses: f.addresses, Plan: f.plan, Quota: quota,
				Contact: mail.Address(f.contact), Locale: f.locale, Access: f.access, Inactive: f.inactive, Route: f.route,
				Aliases: f.aliases, Filtered: f.filtered, FallbackRoute: cli.IfChanged(c, "fallback-route", f.routing.fallback), RelayNetworks: f.routing.networks,
				RADIUSNames: withoutEmpty(f.radiusNames), WhenFull: f.whenFull}
			account.OutageNotice = cli.IfChanged(c, "outage-notice", f.outageNotice)
			if account.RoutePassword, account.FallbackRoutePassword, err = f.routing.readPasswords(a); err != nil {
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
			if f.route == "" && len(f.addresses) == 0 && len(f.aliases) == 0 && !a.JSON() { // an alias implies a mailbox
				a.Note("warning: account %s has no route or IP address, so mail for its domains has nowhere to go unless they have their own route or use the mailbox; "+
					"to set a route: bsmtpd account set %[1]s --route HOST", login)
			}
			if f.route == "" {
				return nil
			}
			warnIfRouteFails(c.Context(), a, cl, login, f.route)
			return nil
		},
	}
	f.addTo(c)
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
"bsmtpd account route".`

func accountSet(a *cli.App) *cobra.Command {
	var f accountFlags
	c := &cobra.Command{
		Use:   "set LOGIN...",
		Short: "Change account settings",
		Long:  accountSetHelp,
		Example: `  bsmtpd account set jansen --quota 5GiB
  bsmtpd account set jansen --route mail.jansen.example --add-address 192.0.2.11
  bsmtpd account set jansen --spam quarantine --greylist off
  bsmtpd account set school --mailboxes 50 --mailbox-space 100GiB
  bsmtpd account set jansen --inactive "bill not paid"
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
				warnNoEffect(a, noEffect)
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
	f.addSetFlags(c)
	return c
}

// addSetFlags adds the flags that only "bsmtpd account set" has.
func (f *accountFlags) addSetFlags(c *cobra.Command) {
	s := c.Flags()
	s.StringArrayVar(&f.addAddresses, "add-address", nil, "add a fixed IP address")
	s.StringArrayVar(&f.removeAddresses, "remove-address", nil, "remove a fixed IP address")
	s.StringArrayVar(&f.addAliases, "add-alias", nil, "add an alias")
	s.StringArrayVar(&f.removeAliases, "remove-alias", nil, "remove an alias")
	s.StringArrayVar(&f.addRADIUSNames, "add-radius-name", nil, "add a RADIUS name")
	s.StringArrayVar(&f.removeRADIUSNames, "remove-radius-name", nil, "remove a RADIUS name")
	s.StringSliceVar(&f.routing.addNetworks, "add-relay-network", nil, "add a relay network")
	s.StringSliceVar(&f.routing.removeNetworks, "remove-relay-network", nil, "remove a relay network")
	s.BoolVar(&f.active, "active", false, "enable the account and accept its mail again")
	f.mailboxes.addTo(c)
	addFilterFlags(c)
	cli.GroupFlags(c, spamHeading, "filtered")
	cli.GroupFlags(c, "Aliases and mailboxes", "alias", "add-alias", "remove-alias", "login-address", "mailboxes", "mailbox-space")
	cli.GroupFlags(c, "Connection", "access", "address", "add-address", "remove-address",
		"radius-name", "add-radius-name", "remove-radius-name")
	cli.GroupFlags(c, "Delivery", "route", "route-password-file", "fallback-route", "fallback-route-password-file", "outage-notice")
	cli.GroupFlags(c, "Sending", "relay-network", "add-relay-network", "remove-relay-network", "send-as")
}

// withoutEmpty returns the non-empty values of a repeatable flag, so that an empty value clears a list.
func withoutEmpty(values []string) []string {
	return slices.DeleteFunc(values, func(s string) bool { return s == "" })
}

// patch returns an account patch with the flags that were specified.
func (f *accountFlags) patch(a *cli.App, c *cobra.Command) (patch wire.AccountPatch, err error) {
	patch = wire.AccountPatch{AddAddresses: f.addAddresses, RemoveAddresses: f.removeAddresses,
		AddAliases: f.addAliases, RemoveAliases: f.removeAliases,
		RADIUSNames: cli.IfChanged(c, "radius-name", withoutEmpty(f.radiusNames)), AddRADIUSNames: f.addRADIUSNames, RemoveRADIUSNames: f.removeRADIUSNames,
		FallbackRoute: cli.IfChanged(c, "fallback-route", f.routing.fallback), RelayNetworks: cli.IfChanged(c, "relay-network", f.routing.networks),
		AddRelayNetworks: f.routing.addNetworks, RemoveRelayNetworks: f.routing.removeNetworks}
	if err := cmp.Or(f.check(), f.mailboxes.patch(c, &patch)); err != nil {
		return patch, err
	}
	changed := c.Flags().Changed
	if !cli.AnyFlagChanged(c) {
		return patch, cli.Usagef("no changes specified; see \"%s --help\"", c.CommandPath())
	}
	if f.active && changed("inactive") {
		return patch, cli.Usagef("--active and --inactive are mutually exclusive")
	}
	for flag, to := range map[string]struct {
		from *string
		to   **string
	}{"plan": {&f.plan, &patch.Plan}, "locale": {&f.locale, &patch.Locale}, "access": {&f.access, &patch.Access},
		"route": {&f.route, &patch.Route}, "inactive": {&f.inactive, &patch.Inactive}, "when-full": {&f.whenFull, &patch.WhenFull}} {
		if changed(flag) {
			*to.to = to.from
		}
	}
	patch.OutageNotice = cli.IfChanged(c, "outage-notice", f.outageNotice)
	if f.active {
		patch.Inactive = new(string)
	}
	if changed("address") {
		patch.Addresses = &f.addresses
	}
	if changed("alias") {
		patch.Aliases = &f.aliases
	}
	if changed("contact") {
		contact := mail.Address(f.contact)
		patch.Contact = &contact
	}
	if changed("filtered") {
		patch.Filtered = &f.filtered
	}
	if changed("quota") {
		quota, err := cli.ParseQuota("--quota", f.quota)
		if err != nil {
			return patch, err
		}
		patch.Quota = &quota
	}
	patch.RoutePassword, patch.FallbackRoutePassword, err = f.routing.readPasswords(a)
	return patch, err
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
						fmt.Fprintln(a.Out)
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
	sheet.Line("state", formatActive(info.Inactive))
	if info.Move != "" {
		sheet.Line("move", info.Move)
	}
	sheet.Line("plan", info.Plan)
	sheet.Line("access", info.Access)
	sheet.Line("addresses", strings.Join(info.Addresses, " "))
	sheet.Line("route", info.Route)
	if info.FallbackRoute != nil {
		sheet.Line("fallback route", *info.FallbackRoute)
	}
	if len(info.RelayNetworks) > 0 {
		sheet.Line("relay networks", strings.Join(info.RelayNetworks, " "))
	}
	for _, name := range info.RADIUSNames {
		sheet.Line("RADIUS name", name)
	}
	if len(info.SendAs) > 0 {
		sheet.Line("may send as", strings.Join(info.SendAs, " "))
	}
	if info.LoginAddress != nil {
		sheet.Line("login address", output.YesNo(*info.LoginAddress))
	}
	sheet.Line("aliases", strings.Join(info.Aliases, " "))
	sheet.Line("contact", string(info.Contact))
	showOutageNotice(sheet, info, now)
	sheet.Line("locale", info.Locale)
	sheet.Line("filtered", output.YesNo(info.Filtered))
	sheet.Line("quota", formatQuota(info.Quota))
	if info.WhenFull != "" || info.DefersWhenFull {
		sheet.Line("when full", formatWhenFull(info))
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
	c.Flags().BoolVar(&yes, "yes", false, cli.YesHelp)
	return c
}
