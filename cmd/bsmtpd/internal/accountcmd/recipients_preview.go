package accountcmd

import (
	"context"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// previewRecipients reports what replacing a domain's recipient list would do. The server checks it, unless the
// caller may only read. The result is then an estimate.
func previewRecipients(ctx context.Context, a *cli.App, domain mail.Domain, parsed *recipientParser) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	result, err := cl.PutRecipients(ctx, domain, wire.RecipientsList{Addresses: parsed.addresses, DryRun: true})
	isEstimate := mail.KindOf(err) == mail.Denied
	if err != nil && !isEstimate {
		return err
	}
	defer a.Warn(result.NoEffect)
	estimate := wire.RecipientsChanged{Added: len(parsed.listed), Listed: len(parsed.listed)}
	for r, err := range cl.Recipients(ctx, domain, true, client.Page{}) {
		if err != nil {
			return err
		}
		switch estimate.Removed++; {
		case parsed.listed[learned.LocalPart(r.Address)]:
		case r.LDAP:
			estimate.Added++
			estimate.Listed++
		default:
			a.Note("%s would be removed from the list", output.Sanitize(string(r.Address)))
		}
	}
	if isEstimate {
		a.Note("the server has not checked the list against its limits; that needs the admin scope")
		result = estimate
	}
	return a.PrintResult(result, "%s: the list would have %s (currently %d); dry run, nothing was changed", domain, output.Plural(result.Listed, "address"), result.Removed)
}
