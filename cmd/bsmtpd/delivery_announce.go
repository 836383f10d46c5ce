package main

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func deliveryAnnounce(a *app) *cobra.Command {
	var put wire.PutAnnouncement
	c := &cobra.Command{
		Use:   "announce ADDRESS... --from DAY",
		Short: "tell all customers that their mail will come from other addresses as well",
		Long: `Writes a letter to the contact address of each customer, a few at a time, so that he lets the
addresses in before their day. "bsmtpd delivery sources", "bsmtpd account advice" and the
customers' pages have them at once, with the day. Customers need two weeks; --soon is for what
cannot wait. At a terminal it says how many get a letter, and asks; --dry-run only counts.`,
		Example: `  bsmtpd delivery announce 192.0.2.9 --from 2027-01-15 --dry-run
  bsmtpd delivery announce 192.0.2.9 2001:db8::9 --from 2027-01-15 --reason "the new data centre"`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usagef("say which addresses")
			}
			for _, text := range args {
				if _, err := netip.ParseAddr(text); err != nil {
					return usagef("%q is no IP address", text)
				}
			}
			if _, err := time.Parse(time.DateOnly, put.From); err != nil {
				return usagef("--from: say the first day on which mail comes from there, as 2027-01-15")
			}
			put.Addresses = args
			return a.announce(c, put)
		},
	}
	c.Flags().StringVar(&put.From, "from", "", "the first day on which mail comes from there, as 2027-01-15")
	c.Flags().BoolVar(&put.Soon, "soon", false, "although that is less than two weeks ahead")
	c.Flags().StringVar(&put.Reason, "reason", "", "for the audit")
	c.Flags().BoolVarP(&put.DryRun, "dry-run", "n", false, "count the customers and do nothing")
	return c
}

func (a *app) announce(c *cobra.Command, put wire.PutAnnouncement) error {
	cl, err := a.client()
	if err != nil {
		return err
	}
	dry := put
	dry.DryRun = true
	found, err := cl.Announce(c.Context(), dry)
	if err != nil {
		return err
	}
	count := plural(found.Customers, "customer")
	if but := notTold(&found); but != "" {
		count += " (not: " + but + ")"
	}
	if put.DryRun {
		return a.say(found, "%s would get a letter", count)
	}
	a.note("%s will get a letter", count)
	if isTerminal(a.in) && !a.sure() {
		return a.nothing("nothing was done")
	}
	if found, err = cl.Announce(c.Context(), put); err != nil {
		return err
	}
	return a.say(found, "announced; how far the letters are: bsmtpd delivery announced")
}

// notTold are the customers who get no letter, in words.
func notTold(an *wire.Announcement) string {
	var all []string
	if an.Silent > 0 {
		all = append(all, fmt.Sprintf("%d without a contact", an.Silent))
	}
	if an.Closed > 0 {
		all = append(all, fmt.Sprintf("%d closed", an.Closed))
	}
	return strings.Join(all, ", ")
}

func deliveryAnnounced(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "announced",
		Short:   "list the addresses that customers are told of, and how many have heard",
		Example: "  bsmtpd delivery announced",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			all, err := cl.Announcements(c.Context())
			if err != nil {
				return err
			}
			t := a.table("FROM", "TOLD", "NOT TOLD", "BY", "SINCE", "DONE", "ADDRESSES")
			for i := range all {
				an := &all[i]
				if a.json() {
					if err := a.line(an); err != nil {
						return err
					}
					continue
				}
				but := notTold(an)
				if but == "" {
					but = "-"
				}
				t.row(an.From, fmt.Sprintf("%d of %d", an.Told, an.Customers), but, an.By, moment(an.At), moment(an.Done), strings.Join(an.Addresses, ", "))
			}
			if len(all) == 0 && !a.json() {
				a.note("no addresses are announced")
			}
			return t.end()
		},
	}
}

func deliveryWithdraw(a *app) *cobra.Command {
	var why string
	c := &cobra.Command{
		Use:   "withdraw ADDRESS",
		Short: "tell nobody more of an announced address, and take it off the customers' lists",
		Long: `Customers who have had their letter get no other one: an address too many in a firewall does
no harm while it is yours.`,
		Example: "  bsmtpd delivery withdraw 192.0.2.9",
		Args:    exactly("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := netip.ParseAddr(args[0]); err != nil {
				return usagef("%q is no IP address", args[0])
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			if err := cl.Withdraw(c.Context(), args[0], why); err != nil {
				return err
			}
			return a.say(map[string]string{"withdrawn": args[0]}, "%s is announced no more", args[0])
		},
	}
	c.Flags().StringVar(&why, "reason", "", "for the audit")
	return c
}
