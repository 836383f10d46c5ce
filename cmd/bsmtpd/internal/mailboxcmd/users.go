package mailboxcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func usersCommand(a *cli.App) *cobra.Command {
	var namesOnly bool
	c := &cobra.Command{
		Use:     "users LOGIN|DOMAIN",
		Short:   "List the users' mailboxes of an account or domain",
		Example: "  bsmtpd mailbox users school\n  bsmtpd mailbox users school.example -o csv",
		Args:    cli.ExactArgs("LOGIN|DOMAIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			all, err := listMailboxes(c.Context(), cl, args[0])
			if err != nil {
				return err
			}
			list := cli.List[wire.UserMailbox]{
				Columns: []string{"ADDRESS", "~ALIASES", "LOGIN", ">USED", ">QUOTA", "STATE"},
				Row: func(t *output.Table, m wire.UserMailbox) {
					t.Row(string(m.Address), joinAddresses(m.Aliases), string(m.Login), a.Size(m.UsedBytes), a.Size(m.Quota), formatState(&m))
				},
				Empty:     "there are no mailboxes; add one with \"bsmtpd mailbox add ADDRESS\"",
				NamesOnly: namesOnly,
				Name:      func(m wire.UserMailbox) string { return string(m.Address) },
			}
			if namesOnly { // the address may belong to a newer mailbox
				all.Mailboxes = slices.DeleteFunc(all.Mailboxes, func(m wire.UserMailbox) bool { return !m.Removed.IsZero() })
			}
			return list.PrintSlice(a, all.Mailboxes)
		}),
	}
	c.Flags().BoolVarP(&namesOnly, "quiet", "q", false, "print addresses only, without removed mailboxes")
	return c
}

// listMailboxes returns the mailboxes of the account with a login or, if there is none, those in a domain.
func listMailboxes(ctx context.Context, cl *client.Client, name string) (wire.UserMailboxes, error) {
	if login, err := mail.ParseLogin(name); err == nil {
		if list, err := cl.UserMailboxes(ctx, login); mail.KindOf(err) != mail.NotFound || !strings.Contains(name, ".") {
			return list, err
		}
	}
	domain, err := cli.ParseDomain(strings.TrimPrefix(name, "@"))
	if err != nil {
		return wire.UserMailboxes{}, err
	}
	d, err := cl.Domain(ctx, domain)
	if err != nil {
		return wire.UserMailboxes{}, err
	}
	list, err := cl.UserMailboxes(ctx, d.Login)
	list.Mailboxes = InDomain(list.Mailboxes, domain)
	return list, err
}

// InDomain removes the mailboxes that have no address or alias in a domain.
func InDomain(list []wire.UserMailbox, domain mail.Domain) []wire.UserMailbox {
	return slices.DeleteFunc(list, func(m wire.UserMailbox) bool {
		return m.Address.Domain() != domain && !slices.ContainsFunc(m.Aliases, func(a mail.Address) bool { return a.Domain() == domain })
	})
}

func joinAddresses(list []mail.Address) string {
	words := make([]string, len(list))
	for i, a := range list {
		words[i] = string(a)
	}
	return strings.Join(words, " ")
}

func formatState(m *wire.UserMailbox) string {
	switch {
	case !m.Removed.IsZero():
		return "removed, recoverable until " + output.Timestamp(m.KeptUntil)
	case m.Disabled != "":
		return "inactive: " + m.Disabled
	case !m.HasPassword:
		return "no password"
	}
	return "active"
}

// maxSheetMailboxes limits the mailboxes that AddToSheet lists.
const maxSheetMailboxes = 20

// AddToSheet lists mailboxes in the description of their account or domain, which has the given name.
func AddToSheet(sheet *output.Sheet, list []wire.UserMailbox, name string) {
	for _, m := range list[:min(len(list), maxSheetMailboxes)] {
		sheet.Line("mailbox", fmt.Sprintf("%s, %s of %s, %s", m.Address, output.Size(m.UsedBytes), output.Size(m.Quota), formatState(&m)))
	}
	if more := len(list) - maxSheetMailboxes; more > 0 {
		sheet.Line("mailbox", fmt.Sprintf("and %d more; see: bsmtpd mailbox users %s", more, name))
	}
}

// Show prints the settings of the user mailbox that arg names.
func Show(ctx context.Context, a *cli.App, cl *client.Client, arg string) error {
	m, err := cli.FindMailbox(ctx, cl, arg)
	if err != nil {
		return err
	}
	if a.JSON() {
		return a.PrintJSON(m)
	}
	sheet := a.Sheet()
	sheet.Line("mailbox", string(m.Address))
	sheet.Line("aliases", joinAddresses(m.Aliases))
	sheet.Line("login", string(m.Login))
	sheet.Line("account", string(m.Account))
	sheet.Line("state", formatState(&m))
	for _, f := range m.Forwards {
		sheet.Line("forward", f.Describe())
	}
	for _, g := range m.Groups {
		if g.Skipped {
			sheet.Line("skipped by", fmt.Sprintf("%s; to resume: bsmtpd forward resume %s --to %s",
				g.From, output.ShellQuote(string(g.From)), output.ShellQuote(string(g.To))))
		} else {
			sheet.Line("member of", fmt.Sprintf("%s, as %s", g.From, g.To))
		}
	}
	sheet.Line("may send as", strings.Join(m.SendAs, " "))
	sheet.Line("contact", string(m.Contact))
	sheet.Line("locale", m.Locale)
	sheet.Line("storage", fmt.Sprintf("%s, %s of %s", output.Plural(m.Messages, "message"), output.Size(m.UsedBytes), output.Size(m.Quota)))
	sheet.Line("created", output.Since(time.Now(), m.Created))
	return sheet.Flush()
}
