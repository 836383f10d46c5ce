package main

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
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

func domainCommand(a *app) *cobra.Command {
	return group("domain", "the customers' mail domains", "",
		domainAdd(a), domainSet(a), domainRoute(a), domainList(a), domainShow(a), domainRemove(a), domainRemoved(a), domainPurge(a), domainCheck(a),
		domainImport(a), domainExport(a))
}

func parseDomain(s string) (mail.Domain, error) {
	d, err := mail.ParseDomain(idn.ToASCII(s))
	if err != nil {
		return "", usagef("%v", err)
	}
	return d, nil
}

const routeHelp = "where its mail is pushed, HOST[:PORT][/none|/require|/verify] (default: the account's route)"

func domainAdd(a *app) *cobra.Command {
	var account, route string
	var kind kindFlags
	c := &cobra.Command{
		Use:   "add DOMAIN --account LOGIN",
		Short: "take mail for a domain, for a customer",
		Long:  "Take mail for a domain, for a customer.\n\n" + kindsHelp,
		Example: `  bsmtpd domain add jansen.example --account jansen
  bsmtpd domain add jansen.example --account jansen --kind box --addresses info,sales
  bsmtpd domain add jansen.example --account jansen --route mail.jansen.example:2525`,
		Args: exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, err := parseDomain(args[0])
			if err != nil {
				return err
			}
			if account == "" {
				return usagef("say whose domain it is: --account LOGIN")
			}
			login, err := parseLogin(account)
			if err != nil {
				return err
			}
			if err := cmp.Or(checkRoute(route), kind.check()); err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			put, err := cl.AddDomain(c.Context(), wire.Domain{Name: name, Login: login, Route: route, Kind: kind.kind, Addresses: kind.addresses})
			if err != nil {
				return err
			}
			defer a.noteWarning(put.Warning)
			defer a.warnNoEffect(put.NoEffect)
			return a.say(put, "domain %s added to account %s", name, login)
		},
	}
	c.Flags().StringVar(&account, "account", "", "login of the customer")
	c.Flags().StringVar(&route, "route", "", routeHelp)
	kind.addTo(c)
	return c
}

const domainSetHelp = `Change a domain. Mail that is queued already takes a new route at once. --route "" goes
back to the account's route, and so does each setting of the spam filter: --spam "". What
is in force, and who has chosen it, is told by "bsmtpd domain show".

A domain that moves to another account (--account) loses its route, unless --route is given too.
Its DKIM keys, forwards, recipient list, filter settings and mirror are kept for the former owner,
as by "bsmtpd domain remove". Queued mail stays with the former owner, unless --move-queued is
given. That flag also works later, without --account.

` + kindsHelp + ` Another kind is for
new mail: what is here already stays where it is.

` + agesHelp

const domainSetExample = `  bsmtpd domain set jansen.example --route new.jansen.example
  bsmtpd domain set jansen.example --spam quarantine --greylist off
  bsmtpd domain set jansen.example --kind box --addresses info,sales
  bsmtpd domain set jansen.example --delay-after 4h --max-age 5d
  bsmtpd domain set jansen.example --account devries
  bsmtpd domain set jansen.example --account devries --move-queued`

// domainChange is what "domain set" is told.
type domainChange struct {
	account, route string
	moveQueued     bool
	kind           kindFlags
	ages           agesFlags
}

func domainSet(a *app) *cobra.Command {
	var f domainChange
	c := &cobra.Command{
		Use:     "set DOMAIN",
		Short:   "change a domain's route, kind, ages or filter, or give it to another customer",
		Long:    domainSetHelp,
		Example: domainSetExample,
		Args:    exactly("DOMAIN"),
		RunE:    func(c *cobra.Command, args []string) error { return a.setDomain(c, args[0], &f) },
	}
	c.Flags().StringVar(&f.account, "account", "", "login of the customer whose it is from now on")
	c.Flags().StringVar(&f.route, "route", "", routeHelp)
	c.Flags().BoolVar(&f.moveQueued, "move-queued", false, "move the mail that is queued for the domain in other accounts to its account")
	f.kind.addTo(c)
	c.Flags().StringSliceVar(&f.kind.add, "add-address", nil, "one more address of a box")
	c.Flags().StringSliceVar(&f.kind.remove, "remove-address", nil, "an address that a box no longer takes")
	f.ages.addTo(c)
	addSettings(c)
	return c
}

func (a *app) setDomain(c *cobra.Command, arg string, f *domainChange) error {
	name, err := parseDomain(arg)
	if err != nil {
		return err
	}
	if !anyGiven(c) {
		return usagef("say what to change: --route, --account, --kind, --addresses, --delay-after, --max-age, or a setting of the filter; see \"%s --help\"", c.CommandPath())
	}
	filter, alone, err := settingsGiven(c)
	if err != nil {
		return err
	}
	patch := wire.DomainPatch{Filter: filter, MoveQueued: f.moveQueued}
	f.kind.patch(c, &patch)
	if c.Flags().Changed("route") {
		patch.Route = &f.route
	}
	if c.Flags().Changed("account") {
		login, err := mail.ParseLogin(f.account)
		if err != nil {
			return usagef("--account: %v", err)
		}
		patch.Login = &login
	}
	if err := cmp.Or(checkRoute(f.route), f.kind.check()); err != nil {
		return err
	}
	cl, err := a.client()
	if err != nil {
		return err
	}
	if alone { // a customer may say this, too
		now, err := cl.SetDomainFilter(c.Context(), name, filter)
		if err != nil {
			return err
		}
		defer a.warnNoEffect(now.NoEffect)
		defer a.wantsList(filter, func() (wire.FilterInForce, error) { return now, nil })
		return a.say(now, "domain %s changed", name)
	}
	ages := f.ages.patch(c)
	if ages == nil || len(filter) > 0 || slices.ContainsFunc([]string{"account", "route", "kind", "addresses", "add-address", "remove-address", "move-queued"}, c.Flags().Changed) {
		if err := a.changeDomain(c.Context(), cl, name, patch, f.ages.yes); err != nil || ages == nil {
			return err
		}
	}
	return a.setAges(c.Context(), cl, name, *ages, f.ages.yes) // last: a domain that changes hands loses them
}

func (a *app) changeDomain(ctx context.Context, cl *client.Client, name mail.Domain, patch wire.DomainPatch, yes bool) error {
	var former mail.Login
	var reportKept func()
	if patch.Login != nil {
		if d, err := cl.Domain(ctx, name); err == nil && d.Login != *patch.Login {
			former = d.Login
			if reportKept, err = a.previewDeparture(ctx, cl, name, yes); err != nil {
				return err
			}
		}
	}
	put, err := cl.SetDomain(ctx, name, patch)
	if err != nil {
		return err
	}
	if former != "" {
		defer reportKept()
		if put.Queued == nil || put.Queued.OverQuota == 0 {
			defer a.noteUnmoved(ctx, cl, name, former, patch.MoveQueued)
		}
	}
	defer a.noteWarning(put.Warning)
	defer a.warnNoEffect(put.NoEffect)
	if put.NoEffect == "" { // otherwise it covers empty lists too
		defer a.wantsList(patch.Filter, func() (wire.FilterInForce, error) { return cl.DomainFilter(ctx, name) })
	}
	if put.Queued == nil {
		return a.say(put, "domain %s changed", name)
	}
	err = a.say(put, "domain %s changed; %s moved", name, plural(int64(put.Queued.Moved), "queued message"))
	if n := put.Queued.OverQuota; err == nil && n > 0 {
		err = fmt.Errorf("%s not moved, because the account of %s is full; raise its quota, then run: bsmtpd domain set %[2]s --move-queued", plural(int64(n), "message"), name)
	}
	return err
}

func (a *app) noteWarning(warning string) {
	if warning != "" {
		a.note("%s", harmless(warning))
	}
}

// noteUnmoved reports a domain's mail that is still queued for its former owner. moved means that
// --move-queued was given.
func (a *app) noteUnmoved(ctx context.Context, cl *client.Client, name mail.Domain, former mail.Login, moved bool) {
	left, err := cl.Act(ctx, wire.Action{Action: "retry", Filter: &wire.Filter{Domain: string(name), Queue: "account/" + string(former)}, DryRun: true}, nil)
	if err != nil || left.Done == 0 {
		return
	}
	advice := fmt.Sprintf("to move it: bsmtpd domain set %s --move-queued", name)
	if moved {
		advice = "notices from this server are not moved"
	}
	a.note("mail queued for %s (%s) stays with account %s and goes to its server; %s", name, plural(left.Done, "message"), former, advice)
}

func domainList(a *app) *cobra.Command {
	var account string
	var names bool
	c := &cobra.Command{
		Use:     "list",
		Short:   "list domains, in order of name",
		Example: "  bsmtpd domain list --account jansen",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, err := parseLogin(account)
			if err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			t := a.table("DOMAIN", "ACCOUNT", "~ROUTE", "CHANGED", "KIND")
			n := 0
			for d, err := range cl.Domains(c.Context(), login, client.Page{}) {
				if err != nil {
					return err
				}
				n++
				switch {
				case names:
					fmt.Fprintln(a.out, d.Name)
				case a.json():
					if err := a.line(d); err != nil {
						return err
					}
				default:
					t.row(string(d.Name), string(d.Login), d.Route, moment(d.Changed), kindOf(&d))
				}
			}
			if n == 0 && !a.json() && !names {
				a.note("there are no domains; add one with \"bsmtpd domain add DOMAIN --account LOGIN\"")
			}
			return t.end()
		},
	}
	c.Flags().StringVar(&account, "account", "", "only this customer's")
	c.Flags().BoolVarP(&names, "quiet", "q", false, "print names only")
	return c
}

func domainShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "show DOMAIN",
		Short:   "show one domain, and what the spam filter does with its mail",
		Example: "  bsmtpd domain show jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			d, err := cl.Domain(c.Context(), name)
			if err != nil {
				return err
			}
			if a.json() {
				return a.line(d)
			}
			now := time.Now()
			p := a.sheet()
			p.line("domain", string(d.Name))
			p.line("account", string(d.Login))
			p.line("kind", d.Kind)
			if d.Kind == string(directory.KindBox) {
				p.line("addresses", takenBy(&d))
			}
			p.line("route", d.Route)
			p.line("delay after", d.DelayAfter)
			p.line("max age", d.MaxAge)
			p.line("created", since(now, d.Created))
			p.line("changed", since(now, d.Changed))
			if err := p.end(); err != nil {
				return err
			}
			f, err := cl.DomainFilter(c.Context(), name)
			if mail.KindOf(err) == mail.NotFound { // a server of an older build
				return nil
			}
			if err != nil {
				return err
			}
			return a.showSettings(&f)
		},
	}
}

func domainCheck(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN...",
		Short: "see whether DNS points here and where mail would go",
		Long: `See whether a domain's mail comes here (its MX records) and where it would be
pushed. Exit code 1: something is bad.`,
		Example: "  bsmtpd domain check jansen.example",
		Args:    atLeast("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			var bad []string
			for _, arg := range args {
				name, err := parseDomain(arg)
				if err != nil {
					return err
				}
				d, err := cl.CheckDomain(c.Context(), name)
				if err != nil {
					return err
				}
				if d.Verdict == wire.Bad {
					bad = append(bad, string(name))
				}
				if a.json() {
					if err := a.line(d); err != nil {
						return err
					}
					continue
				}
				fmt.Fprintf(a.out, "%s (account %s), %s\n", idn.Show(string(d.Domain)), d.Login, domainWay(&d))
				for _, mx := range d.MX {
					fmt.Fprintf(a.out, "  MX %s\n", harmless(mx))
				}
				a.showChecks(d.Checks)
			}
			if len(bad) > 0 {
				return fmt.Errorf("mail for %s does not come here or cannot be pushed", strings.Join(bad, ", "))
			}
			return nil
		},
	}
}
