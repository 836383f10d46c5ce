package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/mail"
)

func accountTrail(a *app) *cobra.Command {
	var limit int
	var values bool
	c := &cobra.Command{
		Use:   "audit LOGIN",
		Short: "Show an account's audit log",
		Long: `Show who changed or viewed an account, newest first. The log covers settings, domains,
queues, blocklists, allowlists, passwords and portal views. The customer sees the same log
in the portal.`,
		Example: `  bsmtpd account audit jansen
  bsmtpd account audit jansen --values --limit 10`,
		Args: exactly("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			t := a.table(a.label("TIME", "AT"), "BY", "ACTION", "~OBJECT", "REASON").withNotes()
			n := 0
			for next, more := uint64(0), true; more && (limit == 0 || n < limit); {
				part, err := cl.Trail(c.Context(), login, next, trailRows(limit-n))
				if mail.KindOf(err) == mail.NotFound {
					return fmt.Errorf("%w; if it was removed, \"bsmtpd audit list --object account/%s\" shows who removed it and its last settings", err, login)
				}
				if err != nil {
					return err
				}
				for i := range part.Records {
					if limit > 0 && n == limit {
						break
					}
					r := &part.Records[i]
					if n++; a.json() {
						if err := a.line(r); err != nil {
							return err
						}
						continue
					}
					t.row(moment(r.At), r.By, r.Action, objectOf(r), r.Reason)
					tellChange(t, r, values)
				}
				next, more = part.Next, part.Next > 0
			}
			if n == 0 && !a.json() {
				a.note("no audit records found")
			}
			return t.end()
		},
	}
	c.Flags().IntVar(&limit, "limit", 100, "maximum number of records (0 for all)")
	c.Flags().BoolVar(&values, "values", false, "show the full old and new values instead of only the differences")
	return c
}

// trailRows are asked for at a time.
func trailRows(left int) int {
	if left <= 0 || left > 1000 {
		return 1000
	}
	return left
}
