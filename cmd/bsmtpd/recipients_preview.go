package main

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// previewRecipients reports what replacing a domain's recipient list would do. It only reads, because an
// older server would ignore a dry-run parameter and replace the list.
func (a *app) previewRecipients(ctx context.Context, domain mail.Domain, addresses []string) error {
	cl, err := a.client()
	if err != nil {
		return err
	}
	d, err := cl.Domain(ctx, domain)
	if err != nil {
		return err
	}
	listed := map[string]bool{}
	for _, address := range addresses {
		listed[learned.Local(mail.Address(address))] = true
	}
	switch {
	case d.Kind == string(directory.KindBox):
		return fmt.Errorf("domain %s is a box, which has addresses of its own: bsmtpd domain set %[1]s --add-address NAME", domain)
	case len(listed) > learned.MaxList:
		return fmt.Errorf("domain %s would list %d recipients, and the limit is %d; without a list, the customer's server is asked", domain, len(listed), learned.MaxList)
	}
	done := wire.RecipientsChanged{Added: len(listed), Listed: len(listed)}
	for r, err := range cl.Recipients(ctx, domain, true, client.Page{}) {
		if err != nil {
			return err
		}
		if done.Removed++; !listed[learned.Local(r.Address)] {
			a.note("%s would leave the list", harmless(string(r.Address)))
		}
	}
	return a.say(done, "%s: the list would have %s; it has %d; this was a dry run, and nothing was written", domain, plural(int64(done.Listed), "address"), done.Removed)
}
