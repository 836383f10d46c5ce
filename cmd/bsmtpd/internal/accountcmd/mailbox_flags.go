package accountcmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailboxcmd"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// allowanceFlags holds the flags for an account's allowance of user mailboxes.
type allowanceFlags struct{ count, space string }

func (f *allowanceFlags) addTo(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.count, "mailboxes", "", "number of user mailboxes that the customer may add, or \"default\" for the default number and space")
	s.StringVar(&f.space, "mailbox-space", "", "total quota that the customer may give to user mailboxes, such as 50GiB")
	cli.GroupFlags(c, wire.GroupMailboxes, "mailboxes", "mailbox-space")
}

// patch adds the specified flags to p.
func (f *allowanceFlags) patch(c *cobra.Command, p *wire.AccountPatch) error {
	if p.DefaultAllowance = strings.EqualFold(f.count, "default"); c.Flags().Changed("mailboxes") && !p.DefaultAllowance {
		n, err := strconv.Atoi(f.count)
		if err != nil || n < 0 {
			return cli.Usagef("--mailboxes %s: use a number or \"default\"", f.count)
		}
		p.MaxMailboxes = &n
	}
	space, err := cli.ParseQuota("--mailbox-space", f.space)
	p.MailboxSpace = cli.IfChanged(c, "mailbox-space", space)
	return err
}

// showMailboxes adds an account's allowance and user mailboxes to its description, if it has either.
func showMailboxes(ctx context.Context, cl *client.Client, sheet *output.Sheet, info *wire.AccountInfo) error {
	if info.MailboxCount == 0 && info.Allowance == nil {
		return nil
	}
	list, err := cl.UserMailboxes(ctx, info.Login)
	if err != nil {
		return err
	}
	sheet.Line("mailboxes", fmt.Sprintf("%d with %s in total; the customer may have %d with %s",
		list.Used.Mailboxes, output.Size(list.Used.Space), list.Allowance.Mailboxes, output.Size(list.Allowance.Space)))
	mailboxcmd.AddToSheet(sheet, list.Mailboxes, string(info.Login))
	return nil
}

// showDomainMailboxes adds the user mailboxes in a domain to its description.
func showDomainMailboxes(ctx context.Context, cl *client.Client, sheet *output.Sheet, d *wire.Domain) error {
	list, err := cl.UserMailboxes(ctx, d.Login)
	mailboxcmd.AddToSheet(sheet, mailboxcmd.InDomain(list.Mailboxes, d.Name), string(d.Name))
	return err
}
