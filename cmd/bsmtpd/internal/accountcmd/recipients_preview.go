package accountcmd

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// previewRecipients reports what replacing a domain's recipient list would do. It only reads, because an
// older server would ignore a dry-run parameter and replace the list.
func previewRecipients(ctx context.Context, a *cli.App, domain mail.Domain, addresses []string) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	d, err := cl.Domain(ctx, domain)
	if err != nil {
		return err
	}
	listed := map[string]bool{}
	for _, address := range addresses {
		listed[learned.LocalPart(mail.Address(address))] = true
	}
	switch {
	case d.Kind == string(directory.KindMailbox):
		return fmt.Errorf("%s is a mailbox domain and has no recipient list; to add an address: bsmtpd domain set %[1]s --add-address NAME", domain)
	case len(listed) > learned.MaxListSize:
		return fmt.Errorf("domain %s would list %d recipients, but the limit is %d; without a list, recipients are verified by callout", domain, len(listed), learned.MaxListSize)
	}
	result := wire.RecipientsChanged{Added: len(listed), Listed: len(listed)}
	for r, err := range cl.Recipients(ctx, domain, true, client.Page{}) {
		if err != nil {
			return err
		}
		switch result.Removed++; {
		case listed[learned.LocalPart(r.Address)]:
		case r.LDAP:
			result.Added++
			result.Listed++
		default:
			a.Note("%s would be removed from the list", output.Sanitize(string(r.Address)))
		}
	}
	return a.PrintResult(result, "%s: the list would have %s (currently %d); dry run, nothing was changed", domain, output.Plural(int64(result.Listed), "address"), result.Removed)
}
