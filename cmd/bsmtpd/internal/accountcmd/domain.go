package accountcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// DomainCommand returns "bsmtpd domain".
func DomainCommand(a *cli.App) *cobra.Command {
	return cli.Group("domain", "Manage customer domains", "",
		domainAdd(a), domainSet(a), domainRoute(a), domainList(a), domainShow(a), domainRemove(a), domainRemoved(a), domainPurge(a), domainCheck(a),
		domainImport(a), domainExport(a))
}

const domainRouteHelp = routeHelp + " (default: the account's route)"

func domainAdd(a *cli.App) *cobra.Command {
	var account, route string
	var kind kindFlags
	var routing routingFlags
	c := &cobra.Command{
		Use:   "add DOMAIN --account LOGIN",
		Short: "Add a domain to an account",
		Long:  "Add a domain to an account and start accepting mail for it.\n\n" + kindsHelp,
		Example: `  bsmtpd domain add jansen.example --account jansen
  bsmtpd domain add jansen.example --account jansen --kind mailbox --addresses info,sales
  bsmtpd domain add jansen.example --account jansen --route mail.jansen.example:2525`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, err := cli.ParseDomain(args[0])
			if err != nil {
				return err
			}
			if account == "" {
				return cli.Usagef("--account LOGIN is required")
			}
			login, err := cli.ParseLogin(account)
			if err != nil {
				return err
			}
			if err := cmp.Or(checkRoute(route), kind.check(), routing.check()); err != nil {
				return err
			}
			d := wire.Domain{Name: name, Login: login, Route: route, Kind: kind.kind, Addresses: kind.addresses, BackupMX: cli.IfChanged(c, "backup-mx", routing.backupMX),
				Subdomains: cli.IfChanged(c, "subdomains", routing.subdomains), FallbackRoute: cli.IfChanged(c, "fallback-route", routing.fallback)}
			if d.RoutePassword, d.FallbackRoutePassword, err = routing.passwords.read(a); err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			result, err := cl.AddDomain(c.Context(), d)
			if err != nil {
				return err
			}
			defer printWarning(a, result.Warning)
			defer a.Warn(result.NoEffect)
			return a.PrintResult(result, "domain %s added to account %s", name, login)
		},
	}
	c.Flags().StringVar(&account, "account", "", "account that owns the domain")
	c.Flags().StringVar(&route, "route", "", domainRouteHelp)
	kind.addTo(c)
	routing.addTo(c)
	return c
}

const domainSetHelp = `Change a domain's settings. A new route applies immediately, including to queued mail. An
empty value resets the route or a spam filter setting to the account's value, for example
--route "" or --spam "". "bsmtpd domain show" lists the effective settings and their
sources.

--account moves the domain to another account. The domain's route is cleared, unless you
also specify --route. Its DKIM keys, forwards, recipient list, filter settings and mirror
(stored copies of its mail) do not move. They are deactivated and kept temporarily for the
former owner, as with "bsmtpd domain remove". Its users' mailboxes do not move either, and
are then destroyed, so such a move needs --force or confirmation on a terminal.

Mail that is already queued stays with the former owner. To move it too, add
--move-queued, or run "bsmtpd domain set DOMAIN --move-queued" later.

` + kindsHelp + `

Changing the kind affects only new mail. Existing mail is not moved.

` + lifetimesHelp

const domainSetExample = `  bsmtpd domain set jansen.example --route new.jansen.example
  bsmtpd domain set jansen.example --spam quarantine --greylist off
  bsmtpd domain set jansen.example --kind mailbox --addresses info,sales
  bsmtpd domain set jansen.example --subdomains --fallback-route backup.jansen.example
  bsmtpd domain set jansen.example --delay-after 4h --max-age 5d
  bsmtpd domain set jansen.example --account devries
  bsmtpd domain set jansen.example --account devries --move-queued`

const forceMoveHelp = "move a domain to another account even if that destroys its users' mailboxes"

// domainSetFlags holds the flags of "bsmtpd domain set".
type domainSetFlags struct {
	account, route string
	moveQueued     bool
	force          bool
	kind           kindFlags
	lifetimes      lifetimeFlags
	routing        routingFlags
}

func domainSet(a *cli.App) *cobra.Command {
	var f domainSetFlags
	c := &cobra.Command{
		Use:     "set DOMAIN",
		Short:   "Change a domain's route, kind, queue lifetime, filter or account",
		Long:    domainSetHelp,
		Example: domainSetExample,
		Args:    cli.ExactArgs("DOMAIN"),
		RunE:    func(c *cobra.Command, args []string) error { return setDomain(a, c, args[0], &f) },
	}
	c.Flags().StringVar(&f.account, "account", "", "move the domain to this account")
	c.Flags().StringVar(&f.route, "route", "", domainRouteHelp)
	c.Flags().BoolVar(&f.moveQueued, "move-queued", false, "move the domain's queued mail from former owners to the account that now owns it")
	c.Flags().BoolVar(&f.force, "force", false, forceMoveHelp)
	f.kind.addTo(c)
	c.Flags().StringSliceVar(&f.kind.add, "add-address", nil, "add an address to a mailbox domain")
	c.Flags().StringSliceVar(&f.kind.remove, "remove-address", nil, "remove an address from a mailbox domain")
	f.lifetimes.addTo(c)
	f.routing.addTo(c)
	addFilterFlags(c)
	return c
}

func setDomain(a *cli.App, c *cobra.Command, arg string, f *domainSetFlags) error {
	name, err := cli.ParseDomain(arg)
	if err != nil {
		return err
	}
	if !cli.AnyFlagChanged(c) {
		return cli.Usagef("no changes specified: use --route, --account, --kind, --addresses, --delay-after, --max-age or a filter setting; see \"%s --help\"", c.CommandPath())
	}
	filter, filterOnly, err := parseFilterFlags(c)
	if err != nil {
		return err
	}
	patch := wire.DomainPatch{Filter: filter, MoveQueued: f.moveQueued, Force: f.force, BackupMX: cli.IfChanged(c, "backup-mx", f.routing.backupMX),
		Subdomains: cli.IfChanged(c, "subdomains", f.routing.subdomains), FallbackRoute: cli.IfChanged(c, "fallback-route", f.routing.fallback)}
	f.kind.patch(c, &patch)
	if c.Flags().Changed("route") {
		patch.Route = &f.route
	}
	if c.Flags().Changed("account") {
		login, err := mail.ParseLogin(f.account)
		if err != nil {
			return cli.Usagef("--account: %v", err)
		}
		patch.Login = &login
	}
	if err := cmp.Or(checkRoute(f.route), f.kind.check(), f.routing.check()); err != nil {
		return err
	}
	if patch.RoutePassword, patch.FallbackRoutePassword, err = f.routing.passwords.read(a); err != nil {
		return err
	}
	cl, err := a.Client()
	if err != nil {
		return err
	}
	if filterOnly { // customers may use this endpoint too
		effective, err := cl.SetDomainFilter(c.Context(), name, filter)
		if err != nil {
			return err
		}
		defer a.Warn(effective.NoEffect)
		defer warnNoRecipientList(a, filter, func() (wire.EffectiveFilter, error) { return effective, nil })
		return a.PrintResult(effective, "domain %s %s", name, formatModified(isFilterModified(&effective)))
	}
	lifetimes := f.lifetimes.patch(c)
	var put *wire.Put
	if lifetimes == nil || len(filter) > 0 || slices.ContainsFunc([]string{"account", "route", "route-password-file", "fallback-route", "fallback-route-password-file",
		"subdomains", "backup-mx", "kind", "addresses", "add-address", "remove-address", "move-queued"}, c.Flags().Changed) {
		put, err = changeDomain(c.Context(), a, cl, name, patch, f.lifetimes.yes, lifetimes == nil)
		if err != nil || lifetimes == nil {
			return err
		}
	}
	return setLifetimes(c.Context(), a, cl, name, *lifetimes, f.lifetimes.yes, put) // last, because a change of owner resets the lifetimes
}

// formatModified returns the word with which "account set" and "domain set" report their result.
func formatModified(modified bool) string {
	if modified {
		return "changed"
	}
	return "unchanged"
}

// changeDomain applies a patch and prints the result. isLast means that no other change follows.
func changeDomain(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain, patch wire.DomainPatch, yes, isLast bool) (_ *wire.Put, err error) {
	var prevOwner mail.Login
	var reportKept func()
	if patch.Login != nil {
		if d, err := cl.Domain(ctx, name); err == nil && d.Login != *patch.Login {
			prevOwner = d.Login
			if reportKept, err = previewDomainRemoval(ctx, a, cl, name, yes || patch.Force); err != nil {
				return nil, err
			}
			if !yes && output.IsTerminal(a.In) { // the user has confirmed the loss of any mailboxes
				patch.Force = true
			}
		}
	}
	result, err := cl.SetDomain(ctx, name, patch)
	if err != nil {
		return nil, err
	}
	if prevOwner != "" {
		defer reportKept()
		if result.Queued == nil || result.Queued.OverQuota == 0 {
			defer warnUnmovedMail(ctx, a, cl, name, prevOwner, patch.MoveQueued)
		}
	}
	defer printWarning(a, result.Warning)
	defer a.Warn(result.NoEffect)
	if result.NoEffect == "" { // otherwise NoEffect already covers empty lists
		defer warnNoRecipientList(a, patch.Filter, func() (wire.EffectiveFilter, error) { return cl.DomainFilter(ctx, name) })
	}
	summary := formatModified(result.Modified)
	if result.Queued != nil {
		summary += "; " + output.Plural(result.Queued.Moved, "queued message") + " moved"
	}
	isOverQuota := result.Queued != nil && result.Queued.OverQuota > 0
	isOwnLine := result.Modified && !a.JSON()
	if isLast || isOverQuota || isOwnLine { // otherwise the result of the next change includes this one
		err = a.PrintResult(result, "domain %s %s", name, summary)
	}
	if err == nil && isOverQuota {
		n := result.Queued.OverQuota
		err = fmt.Errorf("%s not moved because the account that owns %s is full; raise its quota, then run: bsmtpd domain set %[2]s --move-queued", output.Plural(n, "message"), name)
	}
	return &result, err
}

func printWarning(a *cli.App, warning string) {
	for line := range strings.Lines(warning) {
		a.Note("%s", output.Sanitize(strings.TrimSuffix(line, "\n")))
	}
}

// warnUnmovedMail reports a domain's mail that is still queued for its former owner. moveQueued means that
// --move-queued was given.
func warnUnmovedMail(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain, prevOwner mail.Login, moveQueued bool) {
	remaining, err := cl.Act(ctx, wire.Action{Action: "retry", Filter: &wire.Filter{Domain: string(name), Queue: "account/" + string(prevOwner)}, DryRun: true}, nil)
	if err != nil || remaining.Done == 0 {
		return
	}
	advice := fmt.Sprintf("to move it: bsmtpd domain set %s --move-queued", name)
	if moveQueued {
		advice = "notifications generated by this server are not moved"
	}
	a.Note("mail queued for %s (%s) stays with account %s and will be delivered to its server; %s", name, output.Plural(remaining.Done, "message"), prevOwner, advice)
}

func domainList(a *cli.App) *cobra.Command {
	var account string
	var namesOnly bool
	c := &cobra.Command{
		Use:     "list",
		Short:   "List domains, sorted by name",
		Example: "  bsmtpd domain list --account jansen",
		Args:    cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, cl, err := a.AccountClient(account)
			if err != nil {
				return err
			}
			list := cli.List[wire.Domain]{
				Columns: []string{"DOMAIN", "ACCOUNT", "~ROUTE", "CHANGED", "KIND"},
				Row: func(t *output.Table, d wire.Domain) {
					t.Row(string(d.Name), string(d.Login), d.Route, output.Timestamp(d.Changed),
						a.DisplayName(cli.DomainKindNames, domainKind(&d)))
				},
				Empty:     "there are no domains; add one with \"bsmtpd domain add DOMAIN --account LOGIN\"",
				NamesOnly: namesOnly,
				Name:      func(d wire.Domain) string { return string(d.Name) },
			}
			return list.Print(a, cl.Domains(c.Context(), login, client.Page{}))
		},
	}
	c.Flags().StringVar(&account, "account", "", "show only this account's domains")
	c.Flags().BoolVarP(&namesOnly, "quiet", "q", false, "print names only")
	return c
}

func domainShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show DOMAIN",
		Short:   "Show a domain and its effective filter settings",
		Example: "  bsmtpd domain show jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, name mail.Domain) error {
			d, err := cl.Domain(c.Context(), name)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(d)
			}
			now := time.Now()
			sheet := a.Sheet()
			sheet.Line("domain", string(d.Name))
			sheet.Line("account", string(d.Login))
			sheet.Line("kind", a.DisplayName(cli.DomainKindNames, d.Kind))
			if d.Kind == string(directory.KindMailbox) {
				sheet.Line("addresses", formatMailboxAddresses(&d))
			}
			if valueOf(d.Subdomains) {
				sheet.Line("subdomains", "accepted")
			}
			if valueOf(d.BackupMX) {
				sheet.Line("backup MX", "yes")
			}
			sheet.Line("route", d.Route)
			if d.FallbackRoute != nil {
				sheet.Line("fallback route", *d.FallbackRoute)
			}
			for _, r := range d.AddressRoutes {
				sheet.Line("address route", formatAddresses(r.Addresses)+" via "+r.Route)
			}
			sheet.Line(a.Label("delay warning", "delay after"), d.DelayAfter)
			sheet.Line(a.Label("queue lifetime", "max age"), d.MaxAge)
			if err := showDomainMailboxes(c.Context(), cl, sheet, &d); err != nil {
				return err
			}
			sheet.Line("created", output.Since(now, d.Created))
			sheet.Line("changed", output.Since(now, d.Changed))
			if err := sheet.Flush(); err != nil {
				return err
			}
			f, err := cl.DomainFilter(c.Context(), name)
			if err != nil {
				return err
			}
			return showFilterSettings(a, &f)
		}),
	}
}

func domainCheck(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN...",
		Short: "Check a domain's MX records and route",
		Long: `Check that a domain's MX records point to this service, and show where its mail would be
delivered. The exit code is 1 if a check fails.`,
		Example: "  bsmtpd domain check jansen.example",
		Args:    cli.OneOrMoreArgs("DOMAIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			var failed []string
			for _, arg := range args {
				name, err := cli.ParseDomain(arg)
				if err != nil {
					return err
				}
				d, err := cl.CheckDomain(c.Context(), name)
				if err != nil {
					return err
				}
				if d.Verdict == wire.Bad {
					failed = append(failed, string(name))
				}
				if a.JSON() {
					if err := a.PrintJSON(d); err != nil {
						return err
					}
					continue
				}
				a.Printf("%s (account %s), %s\n", idn.Display(string(d.Domain)), d.Login, formatDestination(&d))
				for _, mx := range d.MX {
					a.Printf("  MX %s\n", output.Sanitize(mx))
				}
				showChecks(a, d.Checks)
			}
			if len(failed) > 0 {
				return fmt.Errorf("mail for %s does not reach this service or cannot be delivered", strings.Join(failed, ", "))
			}
			return nil
		}),
	}
}
