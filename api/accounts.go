package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// body is the shape of most answers.
type body[T any] struct{ Body T }

// The parts of requests below are exported because huma fills in no others when
// they are embedded.

// LoginPath names an account.
type LoginPath struct {
	Login string `path:"login" doc:"account login"`
}

// Page says which stretch of a list is wanted.
type Page struct {
	After string `query:"after" doc:"cursor: continue after this item"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}

func (s *Server) registerAccounts(a huma.API) {
	const tag = "accounts"
	register(a, forPartner(forAccount(ofCaller, call("GET", "/accounts", tag, "list-accounts", "List accounts, as JSON lines of Account", ScopeRead))), s.listAccounts)
	add := call("POST", "/accounts", tag, "add-account", "Add an account", ScopeAdmin)
	add.DefaultStatus = 201
	register(a, add, s.addAccount)
	register(a, forAccount(ofLogin, call("GET", "/accounts/{login}", tag, "get-account", "Get an account with its domains and usage", ScopeRead)), s.getAccount)
	register(a, call("PUT", "/accounts/{login}", tag, "put-account", "Add or replace an account", ScopeAdmin), s.putAccount)
	register(a, call("PATCH", "/accounts/{login}", tag, "set-account", "Update fields of an account", ScopeAdmin), s.patchAccount)
	register(a, call("DELETE", "/accounts/{login}", tag, "remove-account", "Remove an account that has no domains or mail", ScopeAdmin), s.removeAccount)
}

func (s *Server) listAccounts(ctx context.Context, in *Page) (*huma.StreamResponse, error) {
	seq := func(errp *error) iter.Seq[directory.Account] {
		return s.accountsFor(callerOf(ctx), mail.Login(in.After), errp)
	}
	return list(s, seq, in.Limit, func(a directory.Account) any { return s.accountOut(&a) }), nil
}

// accountsFor gives the accounts after a login that a caller sees.
func (s *Server) accountsFor(c Caller, login mail.Login, errp *error) iter.Seq[directory.Account] {
	dir := s.deps.Node.Directory()
	if c.Partner != "" && c.Account == "" {
		return s.broughtBy(c.Partner, login, errp)
	}
	if c.Account == "" {
		return accountsAfter(dir, login, errp)
	}
	var his []directory.Account
	a, err := dir.Account(c.Account)
	if *errp = err; a != nil && a.Login > login {
		his = append(his, *a)
	}
	return slices.Values(his)
}

// broughtBy gives the accounts after a login that are a partner's customers.
func (s *Server) broughtBy(partner string, login mail.Login, errp *error) iter.Seq[directory.Account] {
	rows, dir := s.deps.People.People(), s.deps.Node.Directory()
	return func(yield func(directory.Account) bool) {
		for his := range rows.Customers(partner, login, errp) {
			a, err := dir.Account(his)
			if err == nil && a != nil {
				var is string
				if is, err = rows.PartnerOf(his, a.Created); is == partner && !yield(*a) {
					return
				}
			}
			if err != nil {
				*errp = err
				return
			}
		}
	}
}

// accountsAfter gives the accounts after a login in pages.
func accountsAfter(dir directory.Reader, login mail.Login, errp *error) iter.Seq[directory.Account] {
	return pages(pageRows, func(after *directory.Account, err *error) iter.Seq[directory.Account] {
		if after == nil {
			return dir.Accounts(login, err)
		}
		return dir.Accounts(after.Login, err)
	}, errp)
}

func (s *Server) getAccount(_ context.Context, in *LoginPath) (*body[wire.AccountInfo], error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	dir := s.deps.Node.Directory()
	login := acct.Login
	out := wire.AccountInfo{Account: s.accountOut(acct), Domains: []wire.Domain{}}
	domains, err := dir.DomainsOf(login)
	if err != nil {
		return nil, err
	}
	for _, d := range domains {
		out.Domains = append(out.Domains, s.domainOut(&d))
	}
	use, err := s.deps.Node.Quota().Of(login)
	if err != nil {
		return nil, err
	}
	_, limits := s.deps.Node.Settings()
	out.QuotaBytes, out.UsedBytes, out.Messages = limits.QuotaOf(acct), use.Bytes, use.Messages
	if s.deps.People != nil {
		f, err := s.factorOf(users.AccountOf(login), acct.Created)
		partner, perr := s.deps.People.People().PartnerOf(login, acct.Created)
		if err = errors.Join(err, perr); err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		out.Factor, out.Partner = f != nil, partner
	}
	return &body[wire.AccountInfo]{out}, nil
}

func (s *Server) addAccount(ctx context.Context, in *struct{ Body wire.Account }) (*body[wire.Put], error) {
	acct, err := accountIn(&in.Body)
	if err != nil {
		return nil, err
	}
	return s.writeAccount(ctx, acct, 0, in.Body.Filter, directory.RouteUnstated)
}

func (s *Server) putAccount(ctx context.Context, in *struct {
	LoginPath
	Body wire.Account
}) (*body[wire.Put], error) {
	if !strings.EqualFold(string(in.Body.Login), in.Login) {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("account %s in the path does not match %s in the body; the login cannot be changed", in.Login, in.Body.Login))
	}
	acct, err := accountIn(&in.Body)
	if err != nil {
		return nil, err
	}
	version := in.Body.Version
	if version == 0 {
		version = directory.AnyVersion
	}
	return s.writeAccount(ctx, acct, version, in.Body.Filter, directory.RouteUnstated)
}

func (s *Server) writeAccount(ctx context.Context, acct directory.Account, ifVersion uint64, filter wire.Filters, routeBy directory.RouteSetter) (*body[wire.Put], error) {
	if err := checkFilter(policy.Whose{Login: acct.Login}, filter); err != nil {
		return nil, err
	}
	mute := s.newContact(ctx, &acct) // a customer may be here before his domain is in DNS
	puts, err := s.deps.Node.PutAccounts(ctx, directory.PutAccounts{
		Items: []directory.PutAccount{{Account: acct, IfVersion: ifVersion}}, By: callerOf(ctx).Name, RouteBy: routeBy})
	out, err := putOut(puts, err)
	if err == nil && mute != nil {
		out.Body.Warning = "the contact address cannot receive notifications: " + mute.Error()
	}
	if err == nil {
		w := policy.Whose{Login: acct.Login}
		err = s.putFilter(ctx, w, s.keepDormant(w, filter, false))
		out.Body.NoEffect = s.noEffectOfPut(w, filter)
	}
	return out, err
}

func putOut(puts []directory.Put, err error) (*body[wire.Put], error) {
	if err == nil && len(puts) != 1 {
		err = fmt.Errorf("the node returned %d results for one item", len(puts))
	}
	if err == nil {
		err = puts[0].Err()
	}
	if err != nil {
		return nil, err
	}
	return &body[wire.Put]{wire.Put{Version: puts[0].Version, Created: puts[0].Created}}, nil
}

// patchTries bounds how often a patch is made anew because somebody else changed
// the row in between.
const patchTries = 5

// untilWritten calls change, which reads a row, changes it and writes it, until nobody
// was faster.
func untilWritten(change func() (*body[wire.Put], error)) (out *body[wire.Put], err error) {
	for range patchTries {
		if out, err = change(); mail.KindOf(err) != mail.Conflict {
			break
		}
	}
	return out, err
}

func (s *Server) patchAccount(ctx context.Context, in *struct {
	LoginPath
	Body wire.AccountPatch
}) (*body[wire.Put], error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	var had []netip.Addr
	out, err := untilWritten(func() (*body[wire.Put], error) {
		acct, err := s.deps.Node.Directory().Account(login)
		if acct, err = found(acct, err, "account", login); err != nil {
			return nil, err
		}
		had = slices.Clone(acct.Addresses)
		if err := patch(acct, &in.Body); err != nil {
			return nil, invalid(err)
		}
		checked, err := directory.CheckAccount(*acct)
		if err != nil {
			return nil, invalid(err)
		}
		return s.writeAccount(ctx, checked, acct.Version, in.Body.Filter, routeSetter(ctx, in.Body.Route != nil, acct.CustomerRoute))
	})
	if p := &in.Body; err == nil && (p.Route != nil || p.Addresses != nil || p.AddAddresses != nil || p.RemoveAddresses != nil) {
		s.tryRoute(ctx, login)
		out.Body.Warning = cmp.Or(s.leftBehind(login, had), out.Body.Warning)
	}
	return out, err
}

// tryRoute pushes what waits for an account whose route has changed (B12): whoever
// mended it wants to see that. If this fails the timer still applies.
func (s *Server) tryRoute(ctx context.Context, login mail.Login) {
	name := spool.AccountQueue(login)
	q, known, err := s.deps.Node.Spool().Queue(name)
	if err == nil && known && q.Messages > 0 {
		_, err = s.deps.Node.Trigger(ctx, spool.Trigger{Queue: name, Cause: spool.CauseOperator, By: callerOf(ctx).Name})
	}
	if err != nil {
		s.log.Warn("cannot retry delivery after the route change; waiting for the next scheduled retry", "queue", name, "error", err)
	}
}

func patch(a *directory.Account, p *wire.AccountPatch) error {
	set(&a.Plan, p.Plan)
	set(&a.Contact, p.Contact)
	a.Contact = contactIn(a.Contact)
	set(&a.Locale, p.Locale)
	set(&a.Access, p.Access)
	set(&a.Inactive, p.Inactive)
	if p.Quota != nil {
		a.Quota = *p.Quota
	}
	if p.Filtered != nil {
		a.Filtered = *p.Filtered
	}
	if p.Route != nil {
		route, err := directory.ParseRoute(*p.Route)
		if err != nil {
			return err
		}
		a.Route = route
	}
	if p.Addresses != nil {
		a.Addresses = nil
		p.AddAddresses = append(slices.Clone(*p.Addresses), p.AddAddresses...)
	}
	add, err := addressesIn(p.AddAddresses)
	if err != nil {
		return err
	}
	remove, err := addressesIn(p.RemoveAddresses)
	if err != nil {
		return err
	}
	a.Addresses = change(a.Addresses, add, remove)
	if p.Aliases != nil {
		a.Aliases = nil
		p.AddAliases = append(slices.Clone(*p.Aliases), p.AddAliases...)
	}
	a.Aliases = change(a.Aliases, lower(p.AddAliases), lower(p.RemoveAliases))
	return nil
}

// set changes a field that is given.
func set[T, U ~string](field *T, v *U) {
	if v != nil {
		*field = T(*v)
	}
}

func lower(list []string) []string {
	var out []string
	for _, s := range list {
		out = append(out, strings.ToLower(s))
	}
	return out
}

// change adds what is not there yet and takes away what is.
func change[T string | netip.Addr](list, add, remove []T) []T {
	list = slices.Clone(list)
	for _, v := range add {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return slices.DeleteFunc(list, func(v T) bool { return slices.Contains(remove, v) })
}

func (s *Server) removeAccount(ctx context.Context, in *LoginPath) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	gone := s.deps.Node.RemoveAccount(ctx, directory.RemoveAccount{Login: login, By: callerOf(ctx).Name})
	if gone != nil && mail.KindOf(gone) != mail.NotFound {
		return nil, gone
	}
	// Whoever gets this login next would wait for mail that nobody thinks of any more.
	if _, err := s.resume(ctx, &suspended{Scope: string(spool.AccountQueue(login))}); err != nil && mail.KindOf(err) != mail.NotFound {
		return nil, err
	}
	return nil, gone
}
