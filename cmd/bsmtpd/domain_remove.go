package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// previewDeparture is called before a domain leaves its account. It asks for confirmation if keys or mirror
// copies cannot be kept. It returns a function that reports afterwards what was kept or destroyed.
func (a *app) previewDeparture(ctx context.Context, cl *client.Client, name mail.Domain, yes bool) (report func(), err error) {
	d, err := cl.DomainRemoval(ctx, name)
	switch {
	case err != nil: // an older server, or a failure that the change itself will report
		const lost = "the filter settings, recipient list, forwards, DKIM keys and mirror of %s"
		if _, err := cl.Domain(ctx, name); err != nil {
			return func() {}, nil
		}
		return func() { a.note("this server may not have kept "+lost, name) }, a.confirmDestruction(yes, lost+", unless the server keeps them", name)
	case d.Contents() == "":
		return func() {}, nil
	case d.KeptUntil.IsZero():
		err = a.confirmDestruction(yes || !d.Irreplaceable(), "data of %s: %s", name, d.Contents())
		return func() {
			a.note("destroyed: %s; nothing is kept while spool.trash_life is 0 or a node runs an older release", d.Contents())
		}, err
	}
	return func() {
		a.note("kept for account %s until %s: %s; restored if %s returns to that account by then", d.Account, moment(d.KeptUntil), d.Contents(), name)
	}, nil
}

func domainRemove(a *app) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "remove DOMAIN...",
		Short: "Remove domains, keeping their queued mail",
		Long: `Remove domains and stop accepting mail for them. Queued mail stays in the queue.

The domain's DKIM keys, forwards, recipient list, filter settings and mirror (stored
copies of its mail) are deactivated, and destroyed after spool.trash_life (72 hours by
default). To restore them before then, add the domain to the same account again with
"bsmtpd domain add". To destroy them sooner, use "bsmtpd domain purge".

Adding the domain again does not restore its route, kind, mailbox addresses or queue
lifetime. Look up their old values with
"bsmtpd audit list --object domain/DOMAIN --values".

If DNS monitoring is enabled, the customer is notified a few minutes after the removal.`,
		Example: "  bsmtpd domain remove jansen.example",
		Args:    atLeast("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			for _, arg := range args {
				name, err := parseDomain(arg)
				if err != nil {
					return err
				}
				report, err := a.previewDeparture(c.Context(), cl, name, yes)
				if err != nil {
					return err
				}
				if err := cl.RemoveDomain(c.Context(), name); err != nil {
					return err
				}
				if err := a.say(map[string]mail.Domain{"removed": name}, "domain %s removed", name); err != nil {
					return err
				}
				report()
			}
			return nil
		},
	}
	c.Flags().BoolVar(&yes, "yes", false, yesHelp)
	return c
}

func domainRemoved(a *app) *cobra.Command {
	var account string
	c := &cobra.Command{
		Use:     "removed",
		Short:   "List removed domains whose data can still be restored",
		Example: "  bsmtpd domain removed --account jansen",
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
			t, n := a.table("DOMAIN", "ACCOUNT", "REMOVED", "UNTIL", "~KEPT"), 0
			for d, err := range cl.RemovedDomains(c.Context(), login) {
				if n++; err == nil && a.json() {
					err = a.line(d)
				} else if err == nil {
					t.row(string(d.Domain), string(d.Account), moment(d.Removed), moment(d.KeptUntil), d.Contents())
				}
				if err != nil {
					return err
				}
			}
			if n == 0 && !a.json() {
				a.note("no removed domains have restorable data")
			}
			return t.end()
		},
	}
	c.Flags().StringVar(&account, "account", "", "show only this account's domains")
	return c
}

func domainPurge(a *app) *cobra.Command {
	var account string
	var yes bool
	c := &cobra.Command{
		Use:   "purge DOMAIN",
		Short: "Permanently delete a removed domain's keys, forwards and mirror",
		Long: `Destroy a removed domain's DKIM keys, forwards, recipient list, filter settings and mirror
(stored copies of its mail) now. Otherwise they can be restored until spool.trash_life (72
hours by default) has passed. Purging cannot be undone. If the domain has a new owner,
that account's data is not affected.`,
		Example: "  bsmtpd domain purge jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := parseLogin(account)
			if err != nil {
				return err
			}
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			return a.purgeDomain(c.Context(), cl, login, name, yes)
		},
	}
	c.Flags().StringVar(&account, "account", "", "purge only the data kept for this account")
	c.Flags().BoolVar(&yes, "yes", false, yesHelp)
	return c
}

func (a *app) purgeDomain(ctx context.Context, cl *client.Client, login mail.Login, name mail.Domain, yes bool) error {
	var kept []wire.RemovedDomain
	for d, err := range cl.RemovedDomains(ctx, login) {
		if err != nil {
			return err
		}
		if d.Domain == name {
			kept = append(kept, d)
		}
	}
	if len(kept) == 0 {
		return a.nothing("nothing is kept for %s; see \"bsmtpd domain removed\"", name)
	}
	for _, d := range kept {
		what := fmt.Sprintf("the data of %s kept for account %s: %s", name, d.Account, d.Contents())
		if err := a.confirmDestruction(yes, "%s", what); err != nil {
			return err
		}
		if err := cl.PurgeDomain(ctx, d.Account, name); err != nil {
			return err
		}
		if err := a.say(d, "destroyed %s", what); err != nil {
			return err
		}
	}
	return nil
}

// previewAccountRemoval asks for confirmation before an account is removed. It returns a function that reports
// afterwards whether keys or mirror copies of its removed domains were destroyed.
func (a *app) previewAccountRemoval(ctx context.Context, cl *client.Client, login mail.Login, yes bool) (report func(), err error) {
	n := int64(0)
	for d, err := range cl.RemovedDomains(ctx, login) {
		if err == nil && d.Irreplaceable() { // an older server keeps nothing
			n++
		}
	}
	const always = "the account's history and any restorable mail that the customer deleted"
	if n == 0 {
		return func() {}, a.confirmDestruction(yes, "account %s, including %s", login, always)
	}
	what := fmt.Sprintf("the DKIM keys or mirror copies kept for %s of account %s", plural(n, "removed domain"), login)
	return func() { a.note("destroyed %s", what) }, a.confirmDestruction(yes, "%s, as well as %s", what, always)
}
