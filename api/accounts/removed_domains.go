package accounts

import (
	"context"
	"errors"
	"iter"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// RegisterRemovedDomains adds the removed domain endpoints to the API.
func (h *DomainHandler) RegisterRemovedDomains(a huma.API) {
	g := endpoint.NewGroup(a, "domains")
	g.WithReadScope().Handle("GET", "/domains/{domain}/removal", "preview-domain-removal",
		"Preview which data would be retained, and until when, if the domain were removed or moved to another account", h.previewRemoval)
	g.WithReadScope().Handle("GET", "/removed-domains", "list-removed-domains",
		"List domains whose data is retained for a former owner, as JSON lines of RemovedDomain", h.listRemovedDomains)
	g.Handle("DELETE", "/removed-domains/{login}/{domain}", "purge-domain", "Purge the retained data of a removed domain", h.purgeDomain)
}

// previewRemoval reports which data would be retained if a domain were removed. It omits corrupt records, so that a
// damaged domain can still be removed.
func (h *DomainHandler) previewRemoval(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.RemovedDomain], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	node := h.Node
	sending, serr := node.Relay().DomainRecords(d.Login, d.Name)
	learned, lerr := node.Learned().Domain(d.Login, d.Name, node.Now())
	if err := errors.Join(serr, lerr); err != nil {
		return nil, err
	}
	out := wire.RemovedDomain{Domain: d.Name, Account: d.Login, DKIMKeys: sending.DKIMKeys, Forwards: sending.Forwards, AddressRoutes: len(d.AddressRoutes),
		Recipients: learned.List.Addresses, FilterSettings: len(h.Settings.ownSettings(policy.Scope{Login: d.Login, Domain: d.Name}))}
	out.Mirror, out.MirrorCopies = h.mirrorCopies(h.Mirror.Catalog().Mirror(d.Login, d.Name))
	mailboxes, _ := node.Directory().DomainMailboxes(directory.AccountDomain{Login: d.Login, Name: d.Name}, false)
	out.Mailboxes = len(mailboxes)
	if settings, _ := node.Settings(); settings.TrashRetention > 0 {
		out.KeptUntil = node.Now().Add(settings.TrashRetention).Std()
	}
	if protocol, _ := node.CommonProtocol(); protocol >= directory.DeferralVersion {
		out.DeferredUntil = out.KeptUntil
	}
	return endpoint.Respond(out), nil
}

// mirrorCopies takes the result of a mirror lookup and returns whether the mirror exists and how many copies it
// has. An unreadable mirror counts as existing, with no copies.
func (h *DomainHandler) mirrorCopies(m *catalog.Mirror, err error) (exists bool, copies int64) {
	if m == nil {
		return err != nil, 0
	}
	state, _ := h.Mirror.Catalog().State(m.Ref())
	return true, state.Copies
}

func (h *DomainHandler) removedDomainToWire(d *directory.RemovedDomain) wire.RemovedDomain {
	out := wire.RemovedDomain{Domain: d.Name, Account: d.Login, Removed: d.Removed.Std(), KeptUntil: d.Until.Std(),
		DKIMKeys: d.DKIMKeys, Forwards: d.Forwards, AddressRoutes: len(d.AddressRoutes), Recipients: d.Recipients, FilterSettings: len(d.Filter)}
	out.Mirror, out.MirrorCopies = h.mirrorCopies(h.Mirror.Catalog().RetainedMirror(d.Login, d.Name))
	mailboxes, _ := h.Node.Directory().DomainMailboxes(d.AccountDomain, true) // omitted like other unreadable data
	out.Mailboxes = len(mailboxes)
	return out
}

func (h *DomainHandler) listRemovedDomains(_ context.Context, in *struct {
	Account string `query:"account" doc:"filter by account"`
}) (_ *huma.StreamResponse, err error) {
	var login mail.Login
	if in.Account != "" {
		if login, err = endpoint.ParseLogin(in.Account); err != nil {
			return nil, err
		}
	}
	seq := func(errp *error) iter.Seq[directory.RemovedDomain] {
		return endpoint.Paginate(endpoint.PageSize, func(after *directory.RemovedDomain, err *error) iter.Seq[directory.RemovedDomain] {
			if after == nil && login == "" { // skip the records without a login, which sort first and hold no data
				after = &directory.RemovedDomain{Name: "\xff"}
			}
			return h.Node.Directory().RemovedDomains(login, after, err)
		}, errp)
	}
	return endpoint.List(h.Streams, seq, 0, func(d directory.RemovedDomain) any { return h.removedDomainToWire(&d) }), nil
}

func (h *DomainHandler) purgeDomain(ctx context.Context, in *struct {
	endpoint.LoginPath
	endpoint.DomainPath
}) (*struct{}, error) {
	d, by := directory.AccountDomain{Login: in.Login, Name: in.Domain}, endpoint.CallerOf(ctx).Name
	mailboxes, err := h.Node.Directory().DomainMailboxes(d, true)
	for i := 0; err == nil && i < len(mailboxes); i++ {
		err = h.Node.RemoveAccount(ctx, directory.RemoveAccount{Login: mailboxes[i].Login, By: by, Purge: true, Cutoff: mailboxes[i].Removed})
	}
	if err != nil {
		return nil, err
	}
	if err = command.Do(ctx, h.Node, directory.PurgeDomain{Domain: d, By: by}); len(mailboxes) > 0 && mail.KindOf(err) == mail.NotFound {
		return nil, nil // an account move brings the mailboxes, but not the domain's other data
	}
	return nil, err
}

// restorable returns the retained data that giving a domain to an account will restore, or nil if there is none.
func (h *DomainHandler) restorable(login mail.Login, name mail.Domain) *directory.RemovedDomain {
	dir := h.Node.Directory()
	removed, _ := dir.RemovedDomain(directory.AccountDomain{Login: login, Name: name})
	account, _ := dir.Account(login)
	if account == nil || !removed.Restorable(account.Created, h.Node.Now()) {
		return nil
	}
	return removed
}

// restoreNotice describes the retained data that writing d will restore. It is empty if there is none.
func (h *DomainHandler) restoreNotice(d *directory.Domain) string {
	removed := h.restorable(d.Login, d.Name)
	if removed == nil {
		return ""
	}
	return "restored: " + new(h.removedDomainToWire(removed)).Contents()
}

// restoreKind gives a new domain without a kind the kind and address list that it had with its user mailboxes.
func (h *DomainHandler) restoreKind(w *wire.Domain) {
	login, _ := endpoint.ParseLogin(string(w.Login)) // the write reports invalid names
	name, _ := endpoint.ParseDomain(string(w.Name))
	if removed := h.restorable(login, name); removed != nil && w.Kind == "" {
		if w.Kind = string(removed.Kind); w.Addresses == nil {
			w.Addresses = removed.Addresses
		}
	}
}
