package accountcmd

import (
	"context"
	"errors"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// previewRecipients reports what replacing a domain's recipient list would do. An older server rejects the request,
// because it does not know the field dry_run.
func previewRecipients(ctx context.Context, a *cli.App, domain mail.Domain, parsed *recipientParser) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	result, err := cl.PutRecipients(ctx, domain, wire.RecipientsList{Addresses: parsed.addresses, DryRun: true})
	if mail.KindOf(err) == mail.Invalid && strings.Contains(err.Error(), "body.dry_run") {
		return errors.New("the running server is an older version that does not support this dry run; restart it first")
	}
	if err != nil {
		return err
	}
	defer warnNoEffect(a, result.NoEffect)
	for r, err := range cl.Recipients(ctx, domain, true, client.Page{}) {
		if err != nil {
			return err
		}
		if !parsed.listed[learned.LocalPart(r.Address)] && !r.LDAP {
			a.Note("%s would be removed from the list", output.Sanitize(string(r.Address)))
		}
	}
	return a.PrintResult(result, "%s: the list would have %s (currently %d); dry run, nothing was changed", domain, output.Plural(int64(result.Listed), "address"), result.Removed)
}
