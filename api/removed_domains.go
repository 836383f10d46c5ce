package api

import (
	"context"
	"errors"
	"iter"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

func (s *Server) registerRemovedDomains(a huma.API) {
	const tag = "domains"
	register(a, call("GET", "/domains/{domain}/removal", tag, "preview-domain-removal", "Preview which data would be retained, and until when, if the domain were removed or moved to another account", ScopeRead), s.previewRemoval)
	register(a, call("GET", "/removed-domains", tag, "list-removed-domains", "List domains whose data is retained for a former owner, as JSON lines of RemovedDomain", ScopeRead), s.listRemovedDomains)
	register(a, call("DELETE", "/removed-domains/{login}/{domain}", tag, "purge-domain", "Purge the retained data of a removed domain", ScopeAdmin), s.purgeDomain)
}

// previewRemoval omits records that do not decode, so that a damaged domain can still be removed.
func (s *Server) previewRemoval(_ context.Context, in *DomainPath) (*body[wire.RemovedDomain], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	node := s.deps.Node
	sending, serr := node.Relay().DomainRecords(d.Login, d.Name)
	learned, lerr := node.Remembered().Domain(d.Login, d.Name, node.Now())
	if err := errors.Join(serr, lerr); err != nil {
		return nil, err
	}
	out := wire.RemovedDomain{Domain: d.Name, Account: d.Login, DKIMKeys: sending.DKIMKeys, Forwards: sending.Forwards,
		Recipients: learned.List.Addresses, FilterSettings: len(s.wishes(policy.Whose{Login: d.Login, Domain: d.Name}))}
	out.Mirror, out.MirrorCopies = s.mirrorCopies(s.deps.Mirror.Rows().Mirror(d.Login, d.Name))
	if settings, _ := node.Settings(); settings.TrashLife > 0 && node.CheckDomainRetention() == nil {
		out.KeptUntil = node.Now().Add(settings.TrashLife).Std()
	}
	return &body[wire.RemovedDomain]{out}, nil
}

// mirrorCopies takes the result of a mirror lookup. A mirror that cannot be read exists, with no copies counted.
func (s *Server) mirrorCopies(m *catalog.Mirror, err error) (exists bool, copies int64) {
	if m == nil {
		return err != nil, 0
	}
	state, _ := s.deps.Mirror.Rows().State(m.Ref())
	return true, state.Copies
}

func (s *Server) removedDomainOut(d *directory.RemovedDomain) wire.RemovedDomain {
	out := wire.RemovedDomain{Domain: d.Name, Account: d.Login, Removed: d.Removed.Std(), KeptUntil: d.Until.Std(),
		DKIMKeys: d.DKIMKeys, Forwards: d.Forwards, Recipients: d.Recipients, FilterSettings: len(d.Filter)}
	out.Mirror, out.MirrorCopies = s.mirrorCopies(s.deps.Mirror.Rows().RetainedMirror(d.Login, d.Name))
	return out
}

func (s *Server) listRemovedDomains(_ context.Context, in *struct {
	Account string `query:"account" doc:"filter by account"`
}) (_ *huma.StreamResponse, err error) {
	var login mail.Login
	if in.Account != "" {
		if login, err = loginOf(in.Account); err != nil {
			return nil, err
		}
	}
	seq := func(errp *error) iter.Seq[directory.RemovedDomain] {
		return pages(pageRows, func(after *directory.RemovedDomain, err *error) iter.Seq[directory.RemovedDomain] {
			return s.deps.Node.Directory().RemovedDomains(login, after, err)
		}, errp)
	}
	return list(s, seq, 0, func(d directory.RemovedDomain) any { return s.removedDomainOut(&d) }), nil
}

func (s *Server) purgeDomain(ctx context.Context, in *struct {
	LoginPath
	DomainPath
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	name, err := domainNameOf(in.Domain)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.Node.PurgeDomain(ctx, directory.PurgeDomain{Domain: directory.AccountDomain{Login: login, Name: name}, By: callerOf(ctx).Name})
}

// restoreNotice describes the retained data that writing d will restore. It is empty if there is none.
func (s *Server) restoreNotice(d *directory.Domain) string {
	dir := s.deps.Node.Directory()
	removed, _ := dir.RemovedDomain(directory.AccountDomain{Login: d.Login, Name: d.Name})
	account, _ := dir.Account(d.Login)
	if account == nil || !removed.Restorable(account.Created, s.deps.Node.Now()) {
		return ""
	}
	return "restored: " + new(s.removedDomainOut(removed)).Contents()
}
