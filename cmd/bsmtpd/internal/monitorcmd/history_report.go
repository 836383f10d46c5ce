package monitorcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
)

// reportLabels describes the values of wire.SpamReport.As.
var reportLabels = map[string]string{wire.Spam: "reported as spam", wire.Ham: "reported as not spam", wire.NoReport: "report withdrawn"}

// reportFlags holds the flags of "bsmtpd history report".
type reportFlags struct {
	spam, ham, undo bool
	account         string
}

// request converts the flags to a report.
func (f *reportFlags) request(a *cli.App) (report wire.SpamReport, err error) {
	count := 0
	for label, isSet := range map[string]bool{wire.Spam: f.spam, wire.Ham: f.ham, wire.NoReport: f.undo} {
		if isSet {
			report.As = label
			count++
		}
	}
	if count != 1 {
		return report, cli.Usagef("specify one of --spam, --ham and --undo")
	}
	if f.account != "" {
		report.Account, err = a.ResolveLogin(f.account)
	}
	return report, err
}

func historyReport(a *cli.App) *cobra.Command {
	var f reportFlags
	c := &cobra.Command{
		Use:   "report --spam|--ham|--undo ID...",
		Short: "Report received messages as spam or not spam",
		Long: `Report filtered messages on behalf of the account or mailbox that received them, even after
their delivery. A report of spam tags that recipient's further copies at once, and
everybody's when three customers agree. Only a fingerprint is shared, never text. A new
report replaces the recipient's earlier one. The message is not moved or released.

--ham needs a message that was tagged or quarantined as spam. Mail that was quarantined for
a virus, for an attachment or as unscanned cannot be reported. If a message is refused, the
others are still reported.`,
		Example: `  bsmtpd history report --spam 000000000S002 000000000S004
  bsmtpd history report --ham --account jansen 000000000S006
  bsmtpd history report --undo 000000000S002`,
		Args: cli.OneOrMoreArgs("ID"),
		RunE: func(c *cobra.Command, ids []string) error {
			report, err := f.request(a)
			if err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			var refusals error
			for _, id := range ids {
				result, err := cl.ReportHistory(c.Context(), id, report)
				if kind := mail.KindOf(err); kind == mail.Invalid || kind == mail.NotFound {
					refusals = errors.Join(refusals, err)
					continue
				}
				if err == nil {
					err = a.PrintResult(result, "%s: %s for %s", result.ID, reportLabels[result.As], result.Account)
				}
				if err != nil {
					return errors.Join(refusals, err)
				}
			}
			return refusals
		},
	}
	c.Flags().BoolVar(&f.spam, wire.Spam, false, "report the messages as spam")
	c.Flags().BoolVar(&f.ham, wire.Ham, false, "report the messages as not spam")
	c.Flags().BoolVar(&f.undo, "undo", false, "withdraw the reports")
	c.Flags().StringVar(&f.account, "account", "", "the account or mailbox that reports, if several have received a message")
	return c
}
