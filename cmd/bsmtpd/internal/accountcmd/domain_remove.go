package accountcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// previewDomainRemoval is called before a domain leaves its account. It asks for confirmation if the domain has
// mailboxes, or if keys or mirror copies cannot be kept. It returns a function that reports afterwards what was kept or destroyed.
func previewDomainRemoval(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain, yes bool) (report func(), err error) {
	d, err := cl.DomainRemoval(ctx, name)
	switch {
	case err != nil: // a damaged record, or a failure that the change itself will report
		const domainData = "the filter settings, recipient list, forwards, DKIM keys and mirror of %s"
		if _, err := cl.Domain(ctx, name); err != nil {
			return func() {}, nil
		}
		return func() { a.Note("this server may not have kept "+domainData, name) }, a.ConfirmDestruction(yes, domainData+", unless the server keeps them", name)
	case d.Contents() == "":
		return func() {}, nil
	case d.KeptUntil.IsZero():
		err = a.ConfirmDestruction(yes || !d.Irreplaceable(), "data of %s: %s", name, d.Contents())
		return func() {
			a.Note("destroyed: %s; nothing is kept while spool.trash_retention is 0", d.Contents())
		}, err
	}
	err = a.ConfirmDestruction(yes || d.Mailboxes == 0, "the mailboxes of %s (%d) and their mail on %s, unless the domain returns to account %s by then",
		name, d.Mailboxes, output.Timestamp(d.KeptUntil), d.Account)
	return func() {
		a.Note("kept for account %s until %s: %s; restored if %s returns to that account by then", d.Account, output.Timestamp(d.KeptUntil), d.Contents(), name)
	}, err
}

// describeUndo says how long the mail for a domain is deferred after its removal, and which command brings the domain
// back with its routes. It returns "" if the mail is rejected at once, or if that is unknown.
func describeUndo(ctx context.Context, cl *client.Client, name mail.Domain) string {
	preview, err := cl.DomainRemoval(ctx, name)
	if err != nil || preview.DeferredUntil.IsZero() {
		return ""
	}
	d, err := cl.Domain(ctx, name)
	if err != nil {
		return ""
	}
	words := []string{"bsmtpd domain add", string(name)}
	addFlag := func(flag, value string) {
		if value != "" {
			words = append(words, flag, output.ShellQuote(value))
		}
	}
	addFlag("--account", string(d.Login))
	addFlag("--kind", strings.Replace(d.Kind, string(directory.KindMailbox), "mailbox", 1))
	addFlag("--addresses", strings.Join(d.Addresses, ","))
	addFlag("--route", d.Route)
	if d.FallbackRoute != nil {
		addFlag("--fallback-route", *d.FallbackRoute)
	}
	if d.Subdomains != nil && *d.Subdomains {
		words = append(words, "--subdomains")
	}
	if d.BackupMX != nil && *d.BackupMX {
		words = append(words, "--backup-mx")
	}
	return fmt.Sprintf("its mail is deferred until %s, and then rejected; to undo: %s", output.Timestamp(preview.DeferredUntil), strings.Join(words, " "))
}

func domainRemove(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "remove DOMAIN...",
		Short: "Remove domains, keeping their queued mail",
		Long: `Remove domains. Their new mail is deferred for spool.trash_retention (72 hours by default),
and then rejected. Customers' mail to them follows the MX records. Queued mail stays in the
queue.

The mailboxes with an address in the domain are removed too. Like the following data, they
and their mail can be restored for a limited time.

The domain's DKIM keys, forwards, recipient list, filter settings and mirror (stored
copies of its mail) are deactivated, and destroyed after the same time. To restore them
before then, add the domain to the same account again with "bsmtpd domain add". To destroy
them sooner, use "bsmtpd domain purge".

Adding the domain again does not restore its route or queue lifetime, and restores its kind
and address list only if it had mailboxes. Use the command that the removal prints, or look
up the old values with "bsmtpd audit list --object domain/DOMAIN --values".

If DNS monitoring is enabled, the customer is notified a few minutes after the removal.`,
		Example: "  bsmtpd domain remove jansen.example",
		Args:    cli.OneOrMoreArgs("DOMAIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			for _, arg := range args {
				name, err := cli.ParseDomain(arg)
				if err != nil {
					return err
				}
				report, err := previewDomainRemoval(c.Context(), a, cl, name, yes)
				if err != nil {
					return err
				}
				undo := describeUndo(c.Context(), cl, name)
				if err := cl.RemoveDomain(c.Context(), name); err != nil {
					return err
				}
				if err := a.PrintResult(map[string]mail.Domain{"removed": name}, "domain %s removed", name); err != nil {
					return err
				}
				report()
				if undo != "" {
					a.Note("%s", undo)
				}
			}
			return nil
		}),
	}
	cli.AddYesFlag(c, &yes)
	return c
}

func domainRemoved(a *cli.App) *cobra.Command {
	var account string
	c := &cobra.Command{
		Use:     "removed",
		Short:   "List removed domains whose data can still be restored",
		Example: "  bsmtpd domain removed --account jansen",
		Args:    cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, cl, err := a.AccountClient(account)
			if err != nil {
				return err
			}
			list := cli.List[wire.RemovedDomain]{
				Columns: []string{"DOMAIN", "ACCOUNT", "REMOVED", "UNTIL", "~KEPT"},
				Row: func(t *output.Table, d wire.RemovedDomain) {
					t.Row(string(d.Domain), string(d.Account), output.Timestamp(d.Removed),
						output.Timestamp(d.KeptUntil), d.Contents())
				},
				Empty: "no removed domains have restorable data",
			}
			return list.Print(a, cl.RemovedDomains(c.Context(), login))
		},
	}
	c.Flags().StringVar(&account, "account", "", "show only this account's domains")
	return c
}

func domainPurge(a *cli.App) *cobra.Command {
	var account string
	var yes bool
	c := &cobra.Command{
		Use:   "purge DOMAIN",
		Short: "Permanently delete a removed domain's mailboxes, keys, forwards and mirror",
		Long: `Destroy a removed domain's mailboxes with their mail, and its
DKIM keys, forwards, recipient list, filter settings and mirror
(stored copies of its mail) now. Otherwise they can be restored until spool.trash_retention (72
hours by default) has passed. Purging cannot be undone. If the domain has a new owner,
that account's data is not affected.`,
		Example: "  bsmtpd domain purge jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(account)
			if err != nil {
				return err
			}
			name, cl, err := a.DomainClient(args[0])
			if err != nil {
				return err
			}
			return purgeDomain(c.Context(), a, cl, login, name, yes)
		},
	}
	c.Flags().StringVar(&account, "account", "", "purge only the data kept for this account")
	cli.AddYesFlag(c, &yes)
	return c
}

func purgeDomain(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, name mail.Domain, yes bool) error {
	var retained []wire.RemovedDomain
	for d, err := range cl.RemovedDomains(ctx, login) {
		if err != nil {
			return err
		}
		if d.Domain == name {
			retained = append(retained, d)
		}
	}
	if len(retained) == 0 {
		return a.NoMatch("nothing is kept for %s; see \"bsmtpd domain removed\"", name)
	}
	for _, d := range retained {
		description := fmt.Sprintf("the data of %s kept for account %s: %s", name, d.Account, d.Contents())
		if err := a.ConfirmDestruction(yes, "%s", description); err != nil {
			return err
		}
		if err := cl.PurgeDomain(ctx, d.Account, name); err != nil {
			return err
		}
		if err := a.PrintResult(d, "destroyed %s", description); err != nil {
			return err
		}
	}
	return nil
}

// previewAccountRemoval asks for confirmation before an account is removed. It returns a function that reports
// afterwards whether keys or mirror copies of its removed domains were destroyed.
func previewAccountRemoval(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, yes bool) (report func(), err error) {
	if !yes && output.IsTerminal(a.In) { // do not ask for confirmation of a removal that will be refused
		if removal, err := cl.AccountRemoval(ctx, login); err == nil && len(removal.Obstacles) > 0 {
			return nil, mail.Fail(mail.Conflict, removal.Refusal())
		}
	}
	n := int64(0)
	for d, err := range cl.RemovedDomains(ctx, login) {
		if err == nil && (d.DKIMKeys > 0 || d.Mirror) {
			n++
		}
	}
	accountData := "the account's history and any restorable mail that the customer deleted"
	if list, err := cl.UserMailboxes(ctx, login); err == nil && len(list.Mailboxes) > 0 {
		accountData = fmt.Sprintf("its users' removed mailboxes (%d), %s", len(list.Mailboxes), accountData)
	}
	if n == 0 {
		return func() {}, a.ConfirmDestruction(yes, "account %s, including %s", login, accountData)
	}
	description := fmt.Sprintf("the DKIM keys or mirror copies kept for %s of account %s", output.Plural(n, "removed domain"), login)
	return func() { a.Note("destroyed %s", description) }, a.ConfirmDestruction(yes, "%s, as well as %s", description, accountData)
}
