package accountcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/monitorcmd"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func accountAudit(a *cli.App) *cobra.Command {
	var limit int
	var showValues bool
	c := &cobra.Command{
		Use:   "audit LOGIN",
		Short: "Show an account's audit log",
		Long: `Show who changed or viewed an account, newest first. The log covers settings, domains,
queues, blocklists, allowlists, passwords and portal views. The customer sees the same log
in the portal.`,
		Example: `  bsmtpd account audit jansen
  bsmtpd account audit jansen --values --limit 10`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: a.WithAccount(func(c *cobra.Command, _ []string, cl *client.Client, login mail.Login) error {
			t := a.Table(a.Label("TIME", "AT"), "BY", "ACTION", "~OBJECT", "REASON").WithNotes()
			n, more := 0, true
			for next := uint64(0); more && (limit <= 0 || n < limit); {
				page, err := cl.AccountAudit(c.Context(), login, next, auditPageSize(limit-n))
				if mail.KindOf(err) == mail.NotFound {
					return fmt.Errorf("%w; if it was removed, \"bsmtpd audit list --object account/%s\" shows who removed it and its last settings", err, login)
				}
				if err != nil {
					return err
				}
				next, more = page.Next, page.Next > 0
				for i := range page.Records {
					if limit > 0 && n == limit {
						more = true
						break
					}
					r := &page.Records[i]
					if n++; a.JSON() {
						if err := a.PrintJSON(r); err != nil {
							return err
						}
						continue
					}
					t.Row(output.Timestamp(r.At), r.By, r.Action, monitorcmd.AuditObject(r), r.Reason)
					monitorcmd.AddAuditChanges(t, r, showValues)
				}
			}
			if n == 0 && !a.JSON() {
				a.Note("no audit records found")
			}
			defer a.NoteMore(more)
			return t.Flush()
		}),
	}
	c.Flags().IntVar(&limit, "limit", 100, "maximum number of records (0 for all)")
	c.Flags().BoolVar(&showValues, "values", false, "show the full old and new values instead of only the differences")
	return c
}

// auditPageSize returns how many audit records to request next. A remaining count of 0 or less means no limit.
func auditPageSize(remaining int) int {
	if remaining <= 0 || remaining > 1000 {
		return 1000
	}
	return remaining
}
