package queuecmd

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func deliveryAnnounce(a *cli.App) *cobra.Command {
	var req wire.PutAnnouncement
	c := &cobra.Command{
		Use:   "announce ADDRESS... --from DATE",
		Short: "Notify all customers of additional source IPs",
		Long: `Notify customers, at their contact addresses, that bsmtpd will deliver from new source IPs
starting on DATE, so that they can update their firewalls and allowlists. Notifications
are sent in small batches. The new IPs and the date appear immediately in "bsmtpd delivery
sources", "bsmtpd account advice" and the portal.

The date must be at least two weeks away unless you use --force. On a terminal, the
command shows the number of recipients and asks for confirmation. --dry-run only counts
them.`,
		Example: `  bsmtpd delivery announce 192.0.2.9 --from 2027-01-15 --dry-run
  bsmtpd delivery announce 192.0.2.9 2001:db8::9 --from 2027-01-15 --reason "the new data center"`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("at least one IP address is required")
			}
			for _, text := range args {
				if _, err := netip.ParseAddr(text); err != nil {
					return cli.Usagef("%q is not an IP address", text)
				}
			}
			if _, err := time.Parse(time.DateOnly, req.From); err != nil {
				return cli.Usagef("--from: specify the start date for the new addresses, such as 2027-01-15")
			}
			req.Addresses = args
			return announce(a, c, req)
		},
	}
	c.Flags().StringVar(&req.From, "from", "", "start date for the new addresses, such as 2027-01-15")
	c.Flags().BoolVar(&req.Soon, "force", false, "allow less than two weeks' notice")
	cli.AddReasonFlag(c, &req.Reason)
	c.Flags().BoolVarP(&req.DryRun, "dry-run", "n", false, "count the customers without notifying them")
	return c
}

func announce(a *cli.App, c *cobra.Command, req wire.PutAnnouncement) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	dryRun := req
	dryRun.DryRun = true
	result, err := cl.Announce(c.Context(), dryRun)
	if err != nil {
		return err
	}
	count := output.Plural(result.Customers, "customer")
	if skipped := formatSkippedCustomers(&result); skipped != "" {
		count += " (excluding " + skipped + ")"
	}
	if req.DryRun {
		return a.PrintResult(result, "%s would be notified", count)
	}
	a.Note("%s will be notified", count)
	if output.IsTerminal(a.In) && !a.Confirm() {
		return a.NoMatch("canceled")
	}
	if result, err = cl.Announce(c.Context(), req); err != nil {
		return err
	}
	return a.PrintResult(result, "announcement created; to check progress, run: bsmtpd delivery announced")
}

// formatSkippedCustomers describes how many customers are not notified, and why.
func formatSkippedCustomers(an *wire.Announcement) string {
	var parts []string
	if an.Silent > 0 {
		parts = append(parts, fmt.Sprintf("%d without a contact", an.Silent))
	}
	if an.Closed > 0 {
		parts = append(parts, fmt.Sprintf("%d inactive", an.Closed))
	}
	return strings.Join(parts, ", ")
}

func deliveryAnnounced(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "announced",
		Short:   "List announced source IPs and notification progress",
		Example: "  bsmtpd delivery announced",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			announcements, err := cl.Announcements(c.Context())
			if err != nil {
				return err
			}
			list := cli.List[wire.Announcement]{
				Columns: []string{
					"FROM", a.Label("NOTIFIED", "TOLD"), a.Label("SKIPPED", "NOT TOLD"), "BY", "SINCE", "DONE",
					"ADDRESSES",
				},
				Row: func(t *output.Table, an wire.Announcement) {
					skipped := cmp.Or(formatSkippedCustomers(&an), "-")
					t.Row(an.From, fmt.Sprintf("%d of %d", an.Told, an.Customers), skipped, an.By, output.Timestamp(an.At),
						output.Timestamp(an.Done), strings.Join(an.Addresses, ", "))
				},
				Empty: "no addresses are announced",
			}
			return list.PrintSlice(a, announcements)
		}),
	}
}

func deliveryWithdraw(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use:   "withdraw ADDRESS",
		Short: "Withdraw the announcement of a source IP",
		Long: `Stop sending notifications about an announced source IP and remove it from the lists shown
to customers. Customers who were already notified receive no follow-up: an extra firewall
entry is harmless as long as you own the address.`,
		Example: "  bsmtpd delivery withdraw 192.0.2.9",
		Args:    cli.ExactArgs("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := netip.ParseAddr(args[0]); err != nil {
				return cli.Usagef("%q is not an IP address", args[0])
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			if err := cl.Withdraw(c.Context(), args[0], reason); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"withdrawn": args[0]}, "announcement of %s withdrawn", args[0])
		},
	}
	cli.AddReasonFlag(c, &reason)
	return c
}
