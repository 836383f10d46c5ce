package accounts

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// SettingsHandler serves the filter settings of accounts and domains, and warns about those that have no effect.
type SettingsHandler struct {
	Node     Node
	Log      *slog.Logger
	Defaults func() policy.Settings
}

// Register adds the calls about what customers want of the spam filter. A customer may
// make them, who may not change the rest of his account.
func (h *SettingsHandler) Register(a huma.API) {
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation("GET", "/accounts/{login}/filter", "accounts", "get-account-filter",
		"Get an account's spam filter settings, each with its value, source and description", endpoint.ScopeRead)), h.getAccountFilter)
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation("PATCH", "/accounts/{login}/filter", "accounts", "set-account-filter", "Update an account's spam filter settings", endpoint.ScopeAdmin)), h.setAccountFilter)
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByDomain, endpoint.Operation("GET", "/domains/{domain}/filter", "domains", "get-domain-filter", "Get a domain's spam filter settings", endpoint.ScopeRead)), h.getDomainFilter)
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByDomain, endpoint.Operation("PATCH", "/domains/{domain}/filter", "domains", "set-domain-filter", "Update a domain's spam filter settings", endpoint.ScopeAdmin)), h.setDomainFilter)
}

func (h *SettingsHandler) getAccountFilter(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.FilterInForce], error) {
	login, err := endpoint.ParseLogin(in.Login)
	if err != nil {
		return nil, err
	}
	return h.inForce(policy.Scope{Login: login})
}

func (h *SettingsHandler) setAccountFilter(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Filters
}) (*endpoint.Response[wire.FilterInForce], error) {
	login, err := endpoint.ParseLogin(in.Login)
	if err != nil {
		return nil, err
	}
	return h.setFilter(ctx, policy.Scope{Login: login}, in.Body)
}

func (h *SettingsHandler) getDomainFilter(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.FilterInForce], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	return h.inForce(policy.Scope{Login: d.Login, Domain: d.Name})
}

func (h *SettingsHandler) setDomainFilter(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.Filters
}) (*endpoint.Response[wire.FilterInForce], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	return h.setFilter(ctx, policy.Scope{Login: d.Login, Domain: d.Name}, in.Body)
}

// InForce resolves all settings: the domain's wishes count most, then the account's, then the
// provider's.
func (h *SettingsHandler) inForce(w policy.Scope) (*endpoint.Response[wire.FilterInForce], error) {
	acct, err := h.Node.Directory().Account(w.Login)
	if acct, err = endpoint.RequireFound(acct, err, "account", w.Login); err != nil {
		return nil, err
	}
	_, layers, err := h.Layers(w)
	if err != nil {
		return nil, err
	}
	names := []string{"domain", "account", "provider", "provider"}
	names = names[len(names)-1-len(layers):]
	out := wire.FilterInForce{Filtered: acct.Filtered, Login: w.Login}
	for _, one := range policy.AllSettings() {
		value, from := one.Effective(layers...)
		out.Settings = append(out.Settings, wire.FilterSetting{Key: one.Key, Group: string(one.Group), Value: value, From: names[from], Does: one.Description, Values: one.Values})
	}
	out.Unlisted, err = h.unlisted(w, layers)
	return &endpoint.Response[wire.FilterInForce]{Body: out}, err
}

const maxUnlisted = 100 // domains that are told, and ten times as many that are looked at

// unlisted are the domains at which only listed addresses should get mail, and all do, for there is no list.
func (h *SettingsHandler) unlisted(w policy.Scope, layers []policy.Settings) (out []mail.Domain, err error) {
	if policy.Resolve(layers...).Recipients != policy.Listed {
		return nil, nil
	}
	names := []mail.Domain{w.Domain}
	if w.Domain == "" {
		domains, err := h.Node.Directory().DomainsOf(w.Login)
		if err != nil {
			return nil, err
		}
		names = names[:0]
		for _, d := range domains[:min(len(domains), 10*maxUnlisted)] {
			names = append(names, d.Name)
		}
	}
	for _, name := range names {
		if d, err := h.Node.Directory().Domain(name); err == nil && d != nil && !d.IsPushed() {
			continue // its kind says who gets mail
		}
		_, layers, err := h.Layers(policy.Scope{Login: w.Login, Domain: name})
		if err != nil {
			return nil, err
		}
		known, err := h.Node.Learned().Domain(w.Login, name, h.Node.Now())
		if err != nil {
			return nil, err
		}
		if known.List.Addresses == 0 && policy.Resolve(layers...).Recipients == policy.Listed && len(out) < maxUnlisted {
			out = append(out, name)
		}
	}
	return out, nil
}

// Layers are the wishes that count for an account or domain, those that count most first; own is
// what it wants itself.
func (h *SettingsHandler) Layers(w policy.Scope) (own policy.Settings, layers []policy.Settings, err error) {
	rows := h.Node.Policy()
	if own, err = rows.Settings(w); err != nil {
		return nil, nil, err
	}
	if layers = []policy.Settings{own, h.Defaults()}; w.Domain != "" {
		account, err := rows.Settings(policy.Scope{Login: w.Login})
		if err != nil {
			return nil, nil, err
		}
		layers = slices.Insert(layers, 1, account)
	}
	return own, layers, nil
}

// checkFilter finds what is wrong with settings before anything is written. One letter tells of
// the quarantines of all domains of an account, so a domain alone cannot choose it.
func checkFilter(w policy.Scope, set wire.Filters) error {
	if _, err := policy.Settings(set).Canonical(); err != nil {
		return endpoint.Invalid(err)
	}
	if w.Domain != "" && set["digest"] != "" {
		return mail.Fail(mail.Invalid, fmt.Sprintf("digest is an account setting and cannot be set for domain %s; use: bsmtpd account set %s --digest %s", w.Domain, w.Login, set["digest"]))
	}
	return nil
}

// putFilter changes the settings that are named. Whoever names none changes none.
func (h *SettingsHandler) putFilter(ctx context.Context, w policy.Scope, set wire.Filters) error {
	if len(set) == 0 {
		return nil
	}
	if err := checkFilter(w, set); err != nil {
		return err
	}
	set, err := h.allowed(endpoint.CallerOf(ctx), w, set)
	if err != nil || len(set) == 0 {
		return err
	}
	_, err = command.Propose(ctx, h.Node, policy.Put{Scope: w, Set: policy.Settings(set), By: endpoint.CallerOf(ctx).Name})
	return err
}

// allowed leaves out what only the provider changes, where a customer names it as it is: programs
// send back all that they were told. To write that down would keep it so when the provider changes
// his mind for the whole account.
func (h *SettingsHandler) allowed(c endpoint.Caller, w policy.Scope, set wire.Filters) (wire.Filters, error) {
	if c.Account == "" {
		return set, nil
	}
	wanted, err := policy.Settings(set).Canonical()
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	for _, one := range policy.AllSettings() {
		v, named := wanted[one.Key]
		if !named || !one.ProviderOnly {
			continue
		}
		own, layers, err := h.Layers(w)
		if err != nil {
			return nil, err
		}
		if now, _ := one.Effective(layers...); v != own[one.Key] && v != now {
			return nil, mail.Fail(mail.Denied, fmt.Sprintf("%s is %s for %s and can only be changed by your provider", one.Key, now, w))
		}
		delete(wanted, one.Key)
	}
	return wire.Filters(wanted), nil
}

// wishes are the settings of an account or domain itself. A list does not end at a damaged row.
func (h *SettingsHandler) wishes(w policy.Scope) wire.Filters {
	set, err := h.Node.Policy().Settings(w)
	if err != nil {
		h.Log.Error("cannot read filter settings; omitting them from the response", "error", err)
	}
	return wire.Filters(set)
}

func (h *SettingsHandler) accountOut(a *directory.Account) wire.Account {
	out := accountOut(a)
	out.Filter = h.wishes(policy.Scope{Login: a.Login})
	return out
}

func (h *SettingsHandler) domainOut(d *directory.Domain) wire.Domain {
	out, ages := domainOut(d), DomainAges(h.Node, d)
	out.DelayAfter, out.MaxAge = ageText(ages.DelayAfter), ageText(ages.MaxAge)
	out.Filter = h.wishes(policy.Scope{Login: d.Login, Domain: d.Name})
	return out
}

// filterChange is what a file wants otherwise than it is.
func (m *importer) filterChange(w policy.Scope, set policy.Settings) (out []wire.Field) {
	if len(set) == 0 || m.triedFilter[w] {
		return nil
	}
	set, _ = set.Canonical()              // it was checked
	now, _ := m.node.Policy().Settings(w) // a damaged row is made anew
	for _, one := range policy.AllSettings() {
		if v, told := set[one.Key]; told && v != now[one.Key] {
			out = append(out, wire.Field{Name: one.Key, Old: now[one.Key], New: v})
		}
	}
	return out
}

// setFilter writes what a file says of the filter, and gives what was another before.
func (m *importer) setFilter(w policy.Scope, set policy.Settings) ([]wire.Field, error) {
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
	_, err := command.Propose(m.ctx, m.node, policy.Put{Scope: w, Set: changed, By: endpoint.CallerOf(m.ctx).Name})
	if kind := mail.KindOf(err); err != nil && (kind == mail.NotFound || kind == mail.Invalid) {
		m.refuse(w.String() + ": " + err.Error())
		return nil, nil
	}
	return change, err
}
