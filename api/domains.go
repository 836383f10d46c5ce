package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// DomainPath names a domain.
type DomainPath struct {
	Domain string `path:"domain"`
}

func (s *Server) registerDomains(a huma.API) {
	const tag = "domains"
	register(a, forAccount(ofCaller, call("GET", "/domains", tag, "list-domains", "List all domains or an account's domains, as JSON lines of Domain", ScopeRead)), s.listDomains)
	add := call("POST", "/domains", tag, "add-domain", "Add a domain", ScopeAdmin)
	add.DefaultStatus = 201
	register(a, add, s.addDomain)
	register(a, forAccount(ofDomain, call("GET", "/domains/{domain}", tag, "get-domain", "Get a domain", ScopeRead)), s.getDomain)
	register(a, call("PUT", "/domains/{domain}", tag, "put-domain", "Add or replace a domain", ScopeAdmin), s.putDomain)
	register(a, call("PATCH", "/domains/{domain}", tag, "set-domain", "Update fields of a domain", ScopeAdmin), s.patchDomain)
	register(a, call("PATCH", "/domains/{domain}/ages", tag, "set-domain-ages", "Set a domain's delay warning time and queue lifetime", ScopeAdmin), s.setAges)
	register(a, call("DELETE", "/domains/{domain}", tag, "remove-domain", "Remove a domain; its queued mail stays with the account, and its keys, forwards and mirror are kept for spool.trash_life", ScopeAdmin), s.removeDomain)
	register(a, forAccount(ofDomain, call("GET", "/domains/{domain}/check", tag, "check-domain", "Check a domain's MX records and where its mail is delivered", ScopeRead)), s.checkDomain)
}

func (s *Server) listDomains(ctx context.Context, in *struct {
	Page
	Account string `query:"account" doc:"filter by account"`
}) (*huma.StreamResponse, error) {
	dir := s.deps.Node.Directory()
	row := func(d directory.Domain) any { return s.domainOut(&d) }
	c := callerOf(ctx)
	if account := cmp.Or(in.Account, string(c.Account)); account != "" {
		login, err := loginOf(account)
		if err != nil {
			return nil, err
		}
		if !c.sees(login) {
			return nil, c.notHis()
		}
		acct, err := dir.Account(login)
		if _, err = found(acct, err, "account", login); err != nil {
			return nil, err
		}
		domains, err := dir.DomainsOf(login)
		if err != nil {
			return nil, err
		}
		domains = slices.DeleteFunc(domains, func(d directory.Domain) bool { return string(d.Name) <= in.After })
		return list(s, func(*error) iter.Seq[directory.Domain] { return slices.Values(domains) }, in.Limit, row), nil
	}
	seq := func(errp *error) iter.Seq[directory.Domain] {
		return pages(pageRows, func(after *directory.Domain, err *error) iter.Seq[directory.Domain] {
			if after == nil {
				return dir.Domains(mail.Domain(in.After), err)
			}
			return dir.Domains(after.Name, err)
		}, errp)
	}
	return list(s, seq, in.Limit, row), nil
}

func (s *Server) getDomain(_ context.Context, in *DomainPath) (*body[wire.Domain], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	return &body[wire.Domain]{s.domainOut(d)}, nil
}

func (s *Server) domain(name string) (*directory.Domain, error) {
	n, err := domainNameOf(name)
	if err != nil {
		return nil, err
	}
	d, err := s.deps.Node.Directory().Domain(n)
	return found(d, err, "domain", n)
}

func (s *Server) addDomain(ctx context.Context, in *struct{ Body wire.Domain }) (*body[wire.Put], error) {
	d, err := domainIn(&in.Body)
	if err != nil {
		return nil, err
	}
	return s.withAges(ctx, &in.Body, d, 0)
}

func (s *Server) putDomain(ctx context.Context, in *struct {
	DomainPath
	Body wire.Domain
}) (*body[wire.Put], error) {
	if !strings.EqualFold(strings.TrimSuffix(string(in.Body.Name), "."), strings.TrimSuffix(in.Domain, ".")) {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("domain %s in the path does not match %s in the body", in.Domain, in.Body.Name))
	}
	write := func() (*body[wire.Put], error) {
		w := in.Body
		version, err := s.keepKind(&w)
		if err != nil {
			return nil, err
		}
		d, err := domainIn(&w)
		if err != nil {
			return nil, err
		}
		old, _ := s.deps.Node.Directory().Domain(d.Name) // the write reports a damaged record
		warning := dropFormerRoute(&d, old)
		out, err := s.withAges(ctx, &w, d, cmp.Or(w.Version, version))
		addWarning(out, warning)
		return out, err
	}
	if in.Body.Version != 0 {
		return write()
	}
	return untilWritten(write)
}

// keepKind fills in the kind where a PUT names none: its client may be older than kinds are. It gives the
// version at which that holds.
func (s *Server) keepKind(w *wire.Domain) (version uint64, err error) {
	if w.Kind != "" {
		return directory.AnyVersion, nil
	}
	old, err := s.domain(string(w.Name))
	if mail.KindOf(err) == mail.NotFound {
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

// patchKind changes a domain's kind and addresses.
func patchKind(d *directory.Domain, p *wire.DomainPatch) error {
	if p.Kind != nil {
		kind, err := directory.ParseKind(*p.Kind)
		if err != nil {
			return invalid(err)
		}
		d.SetKind(kind)
	}
	if p.Addresses != nil {
		d.Addresses = *p.Addresses
	}
	d.Addresses = slices.Concat(d.Addresses, p.AddAddresses)
	for _, gone := range p.RemoveAddresses {
		is := func(s string) bool {
			return strings.EqualFold(s, gone) || strings.EqualFold(s+"@"+string(d.Name), gone)
		}
		if !slices.ContainsFunc(d.Addresses, is) {
			return mail.Fail(mail.Invalid, fmt.Sprintf("address %s is not on the list of domain %s", gone, d.Name))
		}
		d.Addresses = slices.DeleteFunc(d.Addresses, is)
	}
	return nil
}

func (s *Server) writeDomain(ctx context.Context, d directory.Domain, ifVersion uint64, filter wire.Filters, routeBy directory.RouteSetter) (*body[wire.Put], error) {
	if err := checkFilter(policy.Whose{Login: d.Login, Domain: d.Name}, filter); err != nil {
		return nil, err
	}
	if slices.Contains(s.deps.Node.Directory().Provider, d.Name) {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("domain %s is a provider domain and cannot belong to an account; its mail is delivered to mailboxes", d.Name))
	}
	restored := s.restoreNotice(&d)
	puts, err := s.deps.Node.PutDomains(ctx, directory.PutDomains{
		Items: []directory.PutDomain{{Domain: d, IfVersion: ifVersion}}, By: callerOf(ctx).Name, RouteBy: routeBy})
	out, err := putOut(puts, err)
	addWarning(out, restored)
	if err == nil {
		w := policy.Whose{Login: d.Login, Domain: d.Name}
		err = s.putFilter(ctx, w, s.keepDormant(w, filter, false))
		out.Body.NoEffect = joinNotes(s.noEffectOfPut(w, filter), inertRoute(&d))
	}
	return out, err
}

func (s *Server) patchDomain(ctx context.Context, in *struct {
	DomainPath
	Body wire.DomainPatch
}) (*body[wire.Put], error) {
	if in.Body.MoveQueued {
		if err := s.deps.Node.CheckDomainRetention(); err != nil {
			return nil, err
		}
	}
	var written directory.Domain
	out, err := untilWritten(func() (*body[wire.Put], error) {
		old, err := s.domain(in.Domain)
		if err != nil {
			return nil, err
		}
		d := *old
		if in.Body.Login != nil {
			d.Login = *in.Body.Login
		}
		if in.Body.Route != nil {
			if d.Route, err = directory.ParseRoute(*in.Body.Route); err != nil {
				return nil, invalid(err)
			}
		}
		if err := patchKind(&d, &in.Body); err != nil {
			return nil, err
		}
		if written, err = directory.CheckDomain(d); err != nil {
			return nil, invalid(err)
		}
		warning := ""
		if in.Body.Route == nil { // a patch names a route deliberately, even if it is the same one
			warning = dropFormerRoute(&written, old)
		}
		out, err := s.writeDomain(ctx, written, d.Version, in.Body.Filter, routeSetter(ctx, in.Body.Route != nil, old.CustomerRoute))
		addWarning(out, warning)
		return out, err
	})
	if err == nil && in.Body.Route != nil {
		s.tryRoute(ctx, written.Login)
	}
	if err == nil && in.Body.MoveQueued {
		out.Body.Queued, err = s.moveQueued(ctx, written.Name, written.Login)
	}
	return out, err
}

func (s *Server) removeDomain(ctx context.Context, in *DomainPath) (*struct{}, error) {
	name, err := domainNameOf(in.Domain)
	if err != nil {
		return nil, err
	}
	c := directory.RemoveDomain{Name: name, By: callerOf(ctx).Name}
	if s.dnsOff() == "" {
		return nil, s.deps.DNS.RemoveDomain(ctx, c)
	}
	return nil, s.deps.Node.RemoveDomain(ctx, c)
}
