package accounts

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// DomainHandler serves customer domains, including removed domains that can still be restored.
type DomainHandler struct {
	Node   Node
	Mirror Mirror
	DNS    domaindns.Monitor // may be nil

	Accounts *Handler
	Settings *SettingsHandler
	Streams  *endpoint.Streamer
}

// RegisterDomains adds the domain endpoints to the API.
func (h *DomainHandler) RegisterDomains(a huma.API) {
	g := endpoint.NewGroup(a, "domains")
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/domains", "list-domains",
		"List all domains or an account's domains, as JSON lines of Domain", h.listDomains)
	g.WithStatus(201).Handle("POST", "/domains", "add-domain", "Add a domain", h.addDomain)
	g.ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", "/domains/{domain}", "get-domain", "Get a domain", h.getDomain)
	g.Handle("PUT", "/domains/{domain}", "put-domain", "Add or replace a domain", h.putDomain)
	g.Handle("PATCH", "/domains/{domain}", "set-domain", "Update fields of a domain", h.PatchDomain)
	g.Handle("PATCH", "/domains/{domain}/ages", "set-domain-ages", "Set a domain's delay warning time and queue lifetime", h.setLifetimes)
	g.Handle("DELETE", "/domains/{domain}", "remove-domain",
		"Remove a domain; its queued mail stays with the account, and its keys, forwards and mirror are kept for spool.trash_retention", h.removeDomain)
}

func (h *DomainHandler) listDomains(ctx context.Context, in *struct {
	endpoint.Page
	Account string `query:"account" doc:"filter by account"`
}) (*huma.StreamResponse, error) {
	dir := h.Node.Directory()
	convert := func(d directory.Domain) any { return h.Settings.domainToWire(&d) }
	c := endpoint.CallerOf(ctx)
	if account := cmp.Or(in.Account, string(c.Account)); account != "" {
		login, err := endpoint.ParseLogin(account)
		if err != nil {
			return nil, err
		}
		if !c.CanSee(login) {
			return nil, c.NotFoundError()
		}
		acct, err := dir.Account(login)
		if _, err = endpoint.RequireFound(acct, err, "account", login); err != nil {
			return nil, err
		}
		domains, err := dir.DomainsOf(login)
		if err != nil {
			return nil, err
		}
		domains = slices.DeleteFunc(domains, func(d directory.Domain) bool { return string(d.Name) <= in.After })
		return endpoint.List(h.Streams, func(*error) iter.Seq[directory.Domain] { return slices.Values(domains) }, in.Limit, convert), nil
	}
	seq := func(errp *error) iter.Seq[directory.Domain] {
		return endpoint.Paginate(endpoint.PageSize, func(after *directory.Domain, err *error) iter.Seq[directory.Domain] {
			if after == nil {
				return dir.Domains(mail.Domain(in.After), err)
			}
			return dir.Domains(after.Name, err)
		}, errp)
	}
	return endpoint.List(h.Streams, seq, in.Limit, convert), nil
}

func (h *DomainHandler) getDomain(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.Domain], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(h.Settings.domainToWire(d)), nil
}

func (h *DomainHandler) addDomain(ctx context.Context, in *struct{ Body wire.Domain }) (*endpoint.Response[wire.Put], error) {
	h.restoreKind(&in.Body)
	d, err := domainFromWire(&in.Body, nil)
	if err != nil {
		return nil, err
	}
	out, err := h.writeWithLifetimes(ctx, &in.Body, d, 0)
	addWarning(out, undeliverableWarning(h.Node.Directory(), &d))
	return out, err
}

func (h *DomainHandler) putDomain(ctx context.Context, in *struct {
	Domain string `path:"domain"` // validated as the field of the body
	ForceQuery
	Body wire.Domain
}) (*endpoint.Response[wire.Put], error) {
	if !strings.EqualFold(strings.TrimSuffix(string(in.Body.Name), "."), strings.TrimSuffix(in.Domain, ".")) {
		return nil, mail.Failf(mail.Invalid, "domain %s in the path does not match %s in the body", in.Domain, in.Body.Name)
	}
	write := func() (*endpoint.Response[wire.Put], error) {
		w := in.Body
		version, err := h.inheritKind(&w)
		if err != nil {
			return nil, err
		}
		old, _ := h.existingDomain(&w) // the write reports a damaged record
		d, err := domainFromWire(&w, old)
		if err != nil {
			return nil, err
		}
		if old != nil && w.AddressRoutes == nil && len(old.AddressRoutes) > 0 {
			version = min(version, old.Version) // they were copied from this version
		}
		lost, err := checkLostMailboxes(h.Node.Directory(), &d, old, in.Force)
		if err != nil {
			return nil, err
		}
		warning := joinNotes(dropFormerRoute(&d, old), dropFormerFallback(&d, old), dropFormerAddressRoutes(&d, old), lost)
		out, err := h.writeWithLifetimes(ctx, &w, d, cmp.Or(w.Version, version))
		addWarning(out, warning)
		return out, err
	}
	if in.Body.Version != 0 {
		return write()
	}
	return retryOnConflict(write)
}

// existingDomain returns the record that a PUT request replaces, or a mail.NotFound error.
func (h *DomainHandler) existingDomain(w *wire.Domain) (*directory.Domain, error) {
	name, err := endpoint.ParseDomain(string(w.Name))
	if err != nil {
		return nil, err
	}
	return endpoint.LookupDomain(h.Node.Directory(), name)
}

// inheritKind copies the existing domain's kind to a PUT request that has none, because the client may predate
// domain kinds. It also copies the address list if the request has none. It returns the record version that it
// copied from, or directory.AnyVersion.
func (h *DomainHandler) inheritKind(w *wire.Domain) (version uint64, err error) {
	if w.Kind != "" {
		return directory.AnyVersion, nil
	}
	old, err := h.existingDomain(w)
	if mail.KindOf(err) == mail.NotFound {
		h.restoreKind(w)
		return directory.AnyVersion, nil
	}
	if err != nil {
		return 0, err
	}
	if w.Kind = string(old.Kind); w.Addresses == nil {
		w.Addresses = old.Addresses
	}
	return old.Version, nil
}

// patchKind applies a patch to a domain's kind and address list.
func patchKind(d *directory.Domain, p *wire.DomainPatch) error {
	if p.Kind != nil {
		kind, err := directory.ParseKind(*p.Kind)
		if err != nil {
			return endpoint.Invalid(err)
		}
		d.SetKind(kind)
	}
	if p.Addresses != nil {
		d.Addresses = *p.Addresses
	}
	d.Addresses = slices.Concat(d.Addresses, p.AddAddresses)
	for _, addr := range p.RemoveAddresses {
		matches := func(s string) bool {
			return strings.EqualFold(s, addr) || strings.EqualFold(s+"@"+string(d.Name), addr)
		}
		if !slices.ContainsFunc(d.Addresses, matches) {
			return mail.Failf(mail.Invalid, "address %s is not on the list of domain %s", addr, d.Name)
		}
		d.Addresses = slices.DeleteFunc(d.Addresses, matches)
	}
	return nil
}

func (h *DomainHandler) writeDomain(ctx context.Context, d directory.Domain, ifVersion uint64, filter wire.Filters, routeBy directory.RouteSetter) (*endpoint.Response[wire.Put], error) {
	if err := checkFilter(policy.Scope{Login: d.Login, Domain: d.Name}, filter); err != nil {
		return nil, err
	}
	if slices.Contains(h.Node.Directory().ProviderDomains, d.Name) {
		return nil, mail.Failf(mail.Invalid, "domain %s is a provider domain and cannot belong to an account; its mail is delivered to mailboxes", d.Name)
	}
	if err := checkSubdomains(&d); err != nil {
		return nil, err
	}
	restored := h.restoreNotice(&d)
	old, _ := h.Node.Directory().Domain(d.Name) // the write reports a damaged record
	results, err := command.Propose(ctx, h.Node, directory.PutDomains{
		Items: []directory.PutDomain{{Domain: d, IfVersion: ifVersion}}, By: endpoint.CallerOf(ctx).Name, RouteBy: routeBy})
	out, err := putResponse(results, err)
	addWarning(out, restored)
	if err == nil {
		addWarning(out, strings.Join(domainForwardWarnings(endpoint.CallerOf(ctx), h.Node.Directory(), &d, old), "\n"))
		addWarning(out, domainRouteWarning(h.Node.Directory(), d.Name))
		addWarning(out, h.Accounts.domainOutageWarning(&d))
		scope := policy.Scope{Login: d.Login, Domain: d.Name}
		out.Body.Modified, err = h.Settings.putFilter(ctx, scope, h.Settings.keepDormant(scope, filter, false))
		if old == nil || old.Version != out.Body.Version {
			out.Body.Modified = true
		}
		out.Body.NoEffect = joinNotes(h.Settings.putNoEffectNote(scope, filter), routeNoEffect(&d))
	}
	return out, err
}

// PatchDomain updates the given fields of a domain. It then retries queued mail if the patch includes the route,
// and moves queued mail to the domain's owner if requested.
func (h *DomainHandler) PatchDomain(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.DomainPatch
}) (*endpoint.Response[wire.Put], error) {
	var written directory.Domain
	out, err := retryOnConflict(func() (*endpoint.Response[wire.Put], error) {
		old, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
		if err != nil {
			return nil, err
		}
		d := *old
		if in.Body.Login != nil {
			d.Login = *in.Body.Login
		}
		if err := patchDomainRouting(&d, &in.Body); err != nil {
			return nil, endpoint.Invalid(err)
		}
		if err := patchKind(&d, &in.Body); err != nil {
			return nil, err
		}
		warning := dropFormerAddressRoutes(&d, old)
		if err := PatchAddressRoutes(ctx, &d, in.Body.SetAddressRoutes); err != nil {
			return nil, err
		}
		if written, err = directory.CheckDomain(d); err != nil {
			return nil, endpoint.Invalid(err)
		}
		lost, err := checkLostMailboxes(h.Node.Directory(), &written, old, in.Body.Force)
		if err != nil {
			return nil, err
		}
		warning = joinNotes(warning, lost)
		if in.Body.Route == nil { // a route in the patch is deliberate, even if it is unchanged
			warning = joinNotes(warning, dropFormerRoute(&written, old))
		}
		if in.Body.FallbackRoute == nil {
			warning = joinNotes(warning, dropFormerFallback(&written, old))
		}
		out, err := h.writeDomain(ctx, written, d.Version, in.Body.Filter, topology.RouteSetter(ctx, in.Body.Route != nil))
		addWarning(out, warning)
		return out, err
	})
	if p := &in.Body; err == nil && (p.Route != nil || p.FallbackRoute != nil || p.RoutePassword+p.FallbackRoutePassword != "" || len(p.SetAddressRoutes) > 0) {
		h.Accounts.retryAfterRouteChange(ctx, written.Login)
	}
	if err == nil && in.Body.BackupMX != nil && written.BackupMX {
		addWarning(out, undeliverableWarning(h.Node.Directory(), &written))
	}
	if err == nil && in.Body.MoveQueued {
		out.Body.Queued, err = h.moveQueued(ctx, written.Name, written.Login)
		if err == nil && out.Body.Queued.Moved > 0 {
			out.Body.Modified = true
		}
	}
	return out, err
}

func (h *DomainHandler) removeDomain(ctx context.Context, in *endpoint.DomainPath) (*struct{}, error) {
	c := directory.RemoveDomain{Name: in.Domain, By: endpoint.CallerOf(ctx).Name}
	if domaindns.DisabledReason(h.DNS) == "" {
		return nil, h.DNS.RemoveDomain(ctx, c)
	}
	return nil, command.Do(ctx, h.Node, c)
}
