package accounts

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/outage"
	"bsmtpd/account/recipient"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Resolver finds where the mail for an address goes.
type Resolver interface {
	ResolveInbound(to mail.Address) (recipient.Result, error)
}

func (h *Handler) registerOutageNotice(a huma.API) {
	endpoint.NewGroup(a, "accounts").ForAccount(endpoint.ByLogin).Handle("PUT", "/accounts/{login}/outage-notice", "set-outage-notice",
		"Set how long mail waits for the customer's server before the customer is notified", h.setOutageNotice)
}

func (h *Handler) setOutageNotice(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutOutageNotice
}) (*endpoint.Response[wire.OutageNotice], error) {
	return retryOnConflict(func() (*endpoint.Response[wire.OutageNotice], error) {
		acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
		if err != nil {
			return nil, err
		}
		acct.OutageNotice = directory.OutageDelay(in.Body.After)
		checked, err := directory.CheckAccount(*acct)
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		if _, err := h.writeAccount(ctx, checked, acct.Version, nil, directory.RouteUnstated); err != nil {
			return nil, err
		}
		out, err := h.describeOutageNotice(&checked)
		return endpoint.Respond(out), err
	})
}

func (h *Handler) describeOutageNotice(a *directory.Account) (out wire.OutageNotice, err error) {
	_, limits := h.Node.Settings()
	out.After = formatOutageDelay(limits.OutageDelayOf(a))
	out.Default = formatOutageDelay(limits.OutageDelay)
	out.Problem, out.Warning = h.checkOutageContact(a)
	open, err := outage.NewReader(h.Node.Directory().R).Open(a.Login)
	if len(open) > 0 {
		out.Since = open[len(open)-1].Since.Std()
	}
	return out, err
}

func formatOutageDelay(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return mail.FormatDuration(d)
}

// checkOutageContact returns the wire.OutageNotice.Problem of an account and its description. Both are empty if the
// notice is off or would arrive, or if the account has neither chosen it nor a server.
func (h *Handler) checkOutageContact(a *directory.Account) (problem, warning string) {
	if _, limits := h.Node.Settings(); limits.OutageDelayOf(a) == 0 {
		return "", ""
	}
	servers, _ := outage.Servers(h.Node.Directory(), a) // other checks report a damaged domain
	if len(servers) == 0 && a.OutageNotice == directory.OutageDefault {
		return "", ""
	}
	const format = "the outage notice of account %s would reach only its mailbox, because %s; " +
		"set a contact address that works while the server is down: bsmtpd account set %[1]s --contact ADDRESS"
	if a.Contact == "" {
		return wire.OutageNoContact, fmt.Sprintf(format, a.Login, "it has no contact address")
	}
	if h.Resolver == nil {
		return "", ""
	}
	res, err := h.Resolver.ResolveInbound(a.Contact)
	if err != nil || res.Kind == directory.NoSuchMailbox {
		return wire.OutageUndeliverable, fmt.Sprintf(format, a.Login, string(a.Contact)+" cannot receive mail")
	}
	arrives := func(d recipient.Delivery) bool {
		return !outage.WouldWait(h.Node.Directory(), a, d.Queue, d.Destination)
	}
	if !slices.ContainsFunc(res.Deliveries(mail.Recipient{}), arrives) {
		return wire.OutageSameServer, fmt.Sprintf(format, a.Login, "mail for "+string(a.Contact)+" waits for the same server")
	}
	return "", ""
}

// outageWarning returns the warning of checkOutageContact if a write has changed the notice or its address. old is nil
// for a new account.
func (h *Handler) outageWarning(old, current *directory.Account) string {
	if old != nil && old.OutageNotice == current.OutageNotice && old.Contact == current.Contact {
		return ""
	}
	_, warning := h.checkOutageContact(current)
	return warning
}

// domainOutageWarning returns the warning of checkOutageContact for the owner of a domain, if the contact address is in
// that domain.
func (h *Handler) domainOutageWarning(d *directory.Domain) (warning string) {
	a, _ := h.Node.Directory().Account(d.Login) // the write has reported any error
	if a != nil && a.Contact != "" && a.Contact.Domain() == d.Name {
		_, warning = h.checkOutageContact(a)
	}
	return warning
}

// checkOutageContacts warns about the records that turn on a notice that would not arrive. Their domains must have been
// written.
func (imp *importer) checkOutageContacts(recs []directory.Record) {
	for i := range recs {
		if recs[i].Account.OutageNotice == directory.OutageDefault {
			continue
		}
		if a, _ := imp.node.Directory().Account(recs[i].Account.Login); a != nil {
			_, warning := imp.checkOutageContact(a)
			imp.line = recs[i].Line
			imp.warn(warning)
		}
	}
}
