package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// registerSettings adds the calls about what customers want of the spam filter. A customer may
// make them, who may not change the rest of his account.
func (s *Server) registerSettings(a huma.API) {
	register(a, forAccount(ofLogin, call("GET", "/accounts/{login}/filter", "accounts", "get-account-filter",
		"Get an account's spam filter settings, each with its value, source and description", ScopeRead)), s.getAccountFilter)
	register(a, forAccount(ofLogin, call("PATCH", "/accounts/{login}/filter", "accounts", "set-account-filter", "Update an account's spam filter settings", ScopeAdmin)), s.setAccountFilter)
	register(a, forAccount(ofDomain, call("GET", "/domains/{domain}/filter", "domains", "get-domain-filter", "Get a domain's spam filter settings", ScopeRead)), s.getDomainFilter)
	register(a, forAccount(ofDomain, call("PATCH", "/domains/{domain}/filter", "domains", "set-domain-filter", "Update a domain's spam filter settings", ScopeAdmin)), s.setDomainFilter)
}

func (s *Server) getAccountFilter(_ context.Context, in *LoginPath) (*body[wire.FilterInForce], error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return s.inForce(policy.Whose{Login: login})
}

func (s *Server) setAccountFilter(ctx context.Context, in *struct {
	LoginPath
	Body wire.Filters
}) (*body[wire.FilterInForce], error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return s.setFilter(ctx, policy.Whose{Login: login}, in.Body)
}

func (s *Server) getDomainFilter(_ context.Context, in *DomainPath) (*body[wire.FilterInForce], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	return s.inForce(policy.Whose{Login: d.Login, Domain: d.Name})
}

func (s *Server) setDomainFilter(ctx context.Context, in *struct {
	DomainPath
	Body wire.Filters
}) (*body[wire.FilterInForce], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	return s.setFilter(ctx, policy.Whose{Login: d.Login, Domain: d.Name}, in.Body)
}

// inForce resolves all settings: the domain's wishes count most, then the account's, then the
// provider's.
func (s *Server) inForce(w policy.Whose) (*body[wire.FilterInForce], error) {
	acct, err := s.deps.Node.Directory().Account(w.Login)
	if acct, err = found(acct, err, "account", w.Login); err != nil {
		return nil, err
	}
	_, layers, err := s.layers(w)
	if err != nil {
		return nil, err
	}
	names := []string{"domain", "account", "provider", "provider"}
	names = names[len(names)-1-len(layers):]
	out := wire.FilterInForce{Filtered: acct.Filtered, Login: w.Login}
	for _, one := range policy.All() {
		value, from := one.InForce(layers...)
		out.Settings = append(out.Settings, wire.FilterSetting{Key: one.Key, Group: string(one.Group), Value: value, From: names[from], Does: one.Does, Values: one.Values})
	}
	out.Unlisted, err = s.unlisted(w, layers)
	return &body[wire.FilterInForce]{out}, err
}

const maxUnlisted = 100 // domains that are told, and ten times as many that are looked at

// unlisted are the domains at which only listed addresses should get mail, and all do, for there is no list.
func (s *Server) unlisted(w policy.Whose, layers []policy.Settings) (out []mail.Domain, err error) {
	if policy.Resolve(layers...).Recipients != policy.Listed {
		return nil, nil
	}
	names := []mail.Domain{w.Domain}
	if w.Domain == "" {
		domains, err := s.deps.Node.Directory().DomainsOf(w.Login)
		if err != nil {
			return nil, err
		}
		names = names[:0]
		for _, d := range domains[:min(len(domains), 10*maxUnlisted)] {
			names = append(names, d.Name)
		}
	}
	for _, name := range names {
		if d, err := s.deps.Node.Directory().Domain(name); err == nil && d != nil && !d.Pushed() {
			continue // its kind says who gets mail
		}
		_, layers, err := s.layers(policy.Whose{Login: w.Login, Domain: name})
		if err != nil {
			return nil, err
		}
		known, err := s.deps.Node.Remembered().Domain(w.Login, name, s.deps.Node.Now())
		if err != nil {
			return nil, err
		}
		if known.List.Addresses == 0 && policy.Resolve(layers...).Recipients == policy.Listed && len(out) < maxUnlisted {
			out = append(out, name)
		}
	}
	return out, nil
}

// layers are the wishes that count for an account or domain, those that count most first; own is
// what it wants itself.
func (s *Server) layers(w policy.Whose) (own policy.Settings, layers []policy.Settings, err error) {
	rows := s.deps.Node.Policy()
	if own, err = rows.Of(w); err != nil {
		return nil, nil, err
	}
	if layers = []policy.Settings{own, s.deps.Defaults()}; w.Domain != "" {
		account, err := rows.Of(policy.Whose{Login: w.Login})
		if err != nil {
			return nil, nil, err
		}
		layers = slices.Insert(layers, 1, account)
	}
	return own, layers, nil
}

// checkFilter finds what is wrong with settings before anything is written. One letter tells of
// the quarantines of all domains of an account, so a domain alone cannot choose it.
func checkFilter(w policy.Whose, set wire.Filters) error {
	if _, err := policy.Settings(set).Canonical(); err != nil {
		return invalid(err)
	}
	if w.Domain != "" && set["digest"] != "" {
		return mail.Fail(mail.Invalid, fmt.Sprintf("digest is an account setting and cannot be set for domain %s; use: bsmtpd account set %s --digest %s", w.Domain, w.Login, set["digest"]))
	}
	return nil
}

// putFilter changes the settings that are named. Whoever names none changes none.
func (s *Server) putFilter(ctx context.Context, w policy.Whose, set wire.Filters) error {
	if len(set) == 0 {
		return nil
	}
	if err := checkFilter(w, set); err != nil {
		return err
	}
	set, err := s.allowed(callerOf(ctx), w, set)
	if err != nil || len(set) == 0 {
		return err
	}
	_, err = s.deps.Node.PutPolicy(ctx, policy.Put{Whose: w, Set: policy.Settings(set), By: callerOf(ctx).Name})
	return err
}

// allowed leaves out what only the provider changes, where a customer names it as it is: programs
// send back all that they were told. To write that down would keep it so when the provider changes
// his mind for the whole account.
func (s *Server) allowed(c Caller, w policy.Whose, set wire.Filters) (wire.Filters, error) {
	if c.Account == "" {
		return set, nil
	}
	wanted, err := policy.Settings(set).Canonical()
	if err != nil {
		return nil, invalid(err)
	}
	for _, one := range policy.All() {
		v, named := wanted[one.Key]
		if !named || !one.Provider {
			continue
		}
		own, layers, err := s.layers(w)
		if err != nil {
			return nil, err
		}
		if now, _ := one.InForce(layers...); v != own[one.Key] && v != now {
			return nil, mail.Fail(mail.Denied, fmt.Sprintf("%s is %s for %s and can only be changed by your provider", one.Key, now, w))
		}
		delete(wanted, one.Key)
	}
	return wire.Filters(wanted), nil
}

// wishes are the settings of an account or domain itself. A list does not end at a damaged row.
func (s *Server) wishes(w policy.Whose) wire.Filters {
	set, err := s.deps.Node.Policy().Of(w)
	if err != nil {
		s.log.Error("cannot read filter settings; omitting them from the response", "error", err)
	}
	return wire.Filters(set)
}

func (s *Server) accountOut(a *directory.Account) wire.Account {
	out := accountOut(a)
	out.Filter = s.wishes(policy.Whose{Login: a.Login})
	return out
}

func (s *Server) domainOut(d *directory.Domain) wire.Domain {
	out, ages := domainOut(d), domainAges(s.deps.Node, d)
	out.DelayAfter, out.MaxAge = ageText(ages.DelayAfter), ageText(ages.MaxAge)
	out.Filter = s.wishes(policy.Whose{Login: d.Login, Domain: d.Name})
	return out
}

// filterChange is what a file wants otherwise than it is.
func (m *importer) filterChange(w policy.Whose, set policy.Settings) (out []wire.Field) {
	if len(set) == 0 || m.triedFilter[w] {
		return nil
	}
	set, _ = set.Canonical()        // it was checked
	now, _ := m.node.Policy().Of(w) // a damaged row is made anew
	for _, one := range policy.All() {
		if v, told := set[one.Key]; told && v != now[one.Key] {
			out = append(out, wire.Field{Name: one.Key, Old: now[one.Key], New: v})
		}
	}
	return out
}

// setFilter writes what a file says of the filter, and gives what was another before.
func (m *importer) setFilter(w policy.Whose, set policy.Settings) ([]wire.Field, error) {
	if err := checkFilter(w, wire.Filters(set)); err != nil {
		m.refuse(err.Error())
		return nil, nil
	}
	change := m.filterChange(w, set)
	if m.DryRun && len(change) > 0 {
		m.triedFilter[w] = true
	}
	if len(change) == 0 {
		return nil, nil
	}
	// Columns of settings that older members do not know are mostly empty, and no reason to wait.
	changed := policy.Settings{}
	for _, f := range change {
		changed[f.Name] = f.New
	}
	m.noteNoEffect(m.inertSettings(m.to.Directory(), w, changed))
	if changed[policy.KeyRecipients] == policy.Listed && m.lacksList(w) {
		m.noteNoEffect("recipients=listed has no effect for a domain without a list (to create one: bsmtpd recipients add DOMAIN ADDRESS...)")
	}
	if m.DryRun {
		return change, nil
	}
	_, err := m.node.PutPolicy(m.ctx, policy.Put{Whose: w, Set: changed, By: callerOf(m.ctx).Name})
	if kind := mail.KindOf(err); err != nil && (kind == mail.NotFound || kind == mail.Invalid) {
		m.refuse(w.String() + ": " + err.Error())
		return nil, nil
	}
	return change, err
}
