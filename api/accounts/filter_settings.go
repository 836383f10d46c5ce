package accounts

import (
	"context"
	"log/slog"
	"maps"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// SettingsHandler serves the filter settings of accounts and domains, and warns about settings that have no effect.
type SettingsHandler struct {
	Node     Node
	Log      *slog.Logger
	Defaults func() policy.Settings
}

// Register adds the spam filter settings endpoints to the API. Customers may use them, although they cannot change
// the rest of their account.
func (h *SettingsHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "accounts")
	g.ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", "/accounts/{login}/filter", "get-account-filter",
		"Get an account's spam filter settings, each with its value, source and description", h.getAccountFilter)
	g.ForAccount(endpoint.ByLogin).Handle("PATCH", "/accounts/{login}/filter", "set-account-filter",
		"Update an account's spam filter settings", h.setAccountFilter)
	g.WithTag("domains").ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", "/domains/{domain}/filter", "get-domain-filter",
		"Get a domain's spam filter settings", h.getDomainFilter)
	g.WithTag("domains").ForAccount(endpoint.ByDomain).Handle("PATCH", "/domains/{domain}/filter", "set-domain-filter",
		"Update a domain's spam filter settings", h.setDomainFilter)
}

func (h *SettingsHandler) getAccountFilter(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.EffectiveFilter], error) {
	return h.effectiveSettings(policy.Scope{Login: in.Login})
}

func (h *SettingsHandler) setAccountFilter(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Filters
}) (*endpoint.Response[wire.EffectiveFilter], error) {
	return h.setFilter(ctx, policy.Scope{Login: in.Login}, in.Body)
}

func (h *SettingsHandler) getDomainFilter(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.EffectiveFilter], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	return h.effectiveSettings(policy.Scope{Login: d.Login, Domain: d.Name})
}

func (h *SettingsHandler) setDomainFilter(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.Filters
}) (*endpoint.Response[wire.EffectiveFilter], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	return h.setFilter(ctx, policy.Scope{Login: d.Login, Domain: d.Name}, in.Body)
}

// effectiveSettings returns the effective value of every filter setting. A domain's settings override the
// account's, which override the provider's.
func (h *SettingsHandler) effectiveSettings(scope policy.Scope) (*endpoint.Response[wire.EffectiveFilter], error) {
	acct, err := h.Node.Directory().Account(scope.Login)
	if acct, err = endpoint.RequireFound(acct, err, "account", scope.Login); err != nil {
		return nil, err
	}
	_, layers, err := h.Layers(scope)
	if err != nil {
		return nil, err
	}
	layerNames := []string{"domain", "account", "provider", "provider"}
	layerNames = layerNames[len(layerNames)-1-len(layers):]
	out := wire.EffectiveFilter{Filtered: acct.Filtered, Login: scope.Login}
	for _, setting := range policy.AllSettings() {
		value, layer := setting.Effective(layers...)
		out.Settings = append(out.Settings, wire.FilterSetting{Key: setting.Key, Group: string(setting.Group), Value: value, From: layerNames[layer], Does: setting.Description, Values: setting.Values})
	}
	out.Unlisted, err = h.domainsWithoutList(scope, layers)
	return endpoint.Respond(out), err
}

// domainsWithoutList returns the domains in scope that have recipients=listed but no recipient list, and therefore
// accept every address.
func (h *SettingsHandler) domainsWithoutList(scope policy.Scope, layers []policy.Settings) (out []mail.Domain, err error) {
	if policy.Resolve(layers...).Recipients != policy.Listed {
		return nil, nil
	}
	names := []mail.Domain{scope.Domain}
	if scope.Domain == "" {
		domains, err := h.Node.Directory().DomainsOf(scope.Login)
		if err != nil {
			return nil, err
		}
		names = names[:0]
		for _, d := range domains {
			names = append(names, d.Name)
		}
	}
	for _, name := range names {
		if d, err := h.Node.Directory().Domain(name); err == nil && d != nil && !d.IsPushed() {
			continue // the domain's kind determines its valid recipients
		}
		_, layers, err := h.Layers(policy.Scope{Login: scope.Login, Domain: name})
		if err != nil {
			return nil, err
		}
		state, err := h.Node.Learned().Domain(scope.Login, name, h.Node.Now())
		if err != nil {
			return nil, err
		}
		if state.List.Addresses == 0 && policy.Resolve(layers...).Recipients == policy.Listed {
			out = append(out, name)
		}
	}
	return out, nil
}

// Layers returns the filter settings that apply to an account or domain, from highest to lowest precedence. own is
// the first layer, which is set on scope itself.
func (h *SettingsHandler) Layers(scope policy.Scope) (own policy.Settings, layers []policy.Settings, err error) {
	layers, err = h.Node.Policy().Layers(scope, h.Defaults())
	if err != nil {
		return nil, nil, err
	}
	return layers[0], layers, nil
}

// checkFilter validates filter settings before anything is written.
func checkFilter(scope policy.Scope, settings wire.Filters) error {
	if _, err := policy.Settings(settings).Canonical(); err != nil {
		return endpoint.Invalid(err)
	}
	if scope.Domain == "" {
		return nil
	}
	for _, s := range policy.AllSettings() {
		if value := settings[s.Key]; s.AccountOnly && value != "" {
			return mail.Failf(mail.Invalid, "%s is an account setting and cannot be set for domain %s; use: bsmtpd account set %s --%s %s",
				s.Key, scope.Domain, scope.Login, s.Key, value)
		}
	}
	return nil
}

// putFilter stores the given filter settings and leaves the others unchanged. It reports whether it changed a setting
// or activated a dormant recipient list.
func (h *SettingsHandler) putFilter(ctx context.Context, scope policy.Scope, settings wire.Filters) (modified bool, err error) {
	if len(settings) == 0 {
		return false, nil
	}
	if err := checkFilter(scope, settings); err != nil {
		return false, err
	}
	settings, err = h.stripProviderOnly(endpoint.CallerOf(ctx), scope, settings)
	if err != nil || len(settings) == 0 {
		return false, err
	}
	wasEnforced, _ := h.Node.Policy().ListEnforced(scope) // the write replaces a damaged record
	result, err := command.Propose(ctx, h.Node, policy.Put{Scope: scope, Set: policy.Settings(settings), By: endpoint.CallerOf(ctx).Name})
	if err != nil {
		return false, err
	}
	isEnforced, _ := h.Node.Policy().ListEnforced(scope)
	return isEnforced != wasEnforced || !maps.Equal(result.Before, result.After), nil
}

// stripProviderOnly removes provider-only and locked settings from a customer's request if they are unchanged, and returns
// mail.Denied otherwise. Clients often send back all the settings that they have read. Storing such a value would
// pin it, overriding the provider's later changes for the whole account.
func (h *SettingsHandler) stripProviderOnly(c endpoint.Caller, scope policy.Scope, settings wire.Filters) (wire.Filters, error) {
	if c.Account == "" {
		return settings, nil
	}
	requested, err := policy.Settings(settings).Canonical()
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	for _, setting := range policy.AllSettings() {
		v, ok := requested[setting.Key]
		mayBeRestricted := setting.ProviderOnly || setting.Lock != ""
		if !ok || !mayBeRestricted {
			continue
		}
		own, layers, err := h.Layers(scope)
		if err != nil {
			return nil, err
		}
		current, _ := setting.Effective(layers...)
		if isRestricted := setting.ProviderOnly || setting.IsLock(current) || setting.IsLock(v); !isRestricted {
			continue
		}
		if v != own[setting.Key] && v != current {
			return nil, mail.Failf(mail.Denied, "%s is %s for %s and can only be changed by your provider", setting.Key, current, scope).
				WithCode(mail.CodeProviderOnly)
		}
		delete(requested, setting.Key)
	}
	return wire.Filters(requested), nil
}

// ownSettings returns the filter settings stored on an account or domain itself. It only logs errors, so that a
// corrupt record does not end a listing.
func (h *SettingsHandler) ownSettings(scope policy.Scope) wire.Filters {
	settings, err := h.Node.Policy().Settings(scope)
	if err != nil {
		h.Log.Error("cannot read filter settings; omitting them from the response", "error", err)
	}
	return wire.Filters(settings)
}

func (h *SettingsHandler) accountToWire(a *directory.Account) wire.Account {
	out := accountToWire(a)
	out.Filter = h.ownSettings(policy.Scope{Login: a.Login})
	return out
}

func (h *SettingsHandler) domainToWire(d *directory.Domain) wire.Domain {
	out, lifetimes := domainToWire(d), DomainLifetimes(h.Node, d)
	out.DelayAfter, out.MaxAge = formatLifetime(lifetimes.DelayAfter), formatLifetime(lifetimes.MaxAge)
	out.Filter = h.ownSettings(policy.Scope{Login: d.Login, Domain: d.Name})
	return out
}

// diffFilter returns the imported filter settings that differ from the stored ones.
func (imp *importer) diffFilter(scope policy.Scope, settings policy.Settings) (out []wire.Field) {
	if len(settings) == 0 {
		return nil
	}
	settings, _ = settings.Canonical()              // already validated
	current, _ := imp.node.Policy().Settings(scope) // a corrupt record is overwritten
	for _, setting := range policy.AllSettings() {
		if v, ok := settings[setting.Key]; ok && v != current[setting.Key] {
			out = append(out, wire.Field{Name: setting.Key, Old: current[setting.Key], New: v})
		}
	}
	return out
}

// setFilter stores the imported filter settings of an account or domain and returns the changes.
func (imp *importer) setFilter(scope policy.Scope, settings policy.Settings) ([]wire.Field, error) {
	if err := checkFilter(scope, wire.Filters(settings)); err != nil {
		imp.reject(err.Error())
		return nil, nil
	}
	diff := imp.diffFilter(scope, settings)
	if len(diff) == 0 {
		return nil, nil
	}
	// Write only the changed settings. Columns for settings that nodes at an older protocol version do not support
	// are usually empty, and must not block the import.
	changed := policy.Settings{}
	for _, f := range diff {
		changed[f.Name] = f.New
	}
	imp.noteNoEffect(imp.settingsNoEffect(imp.node.Directory(), scope, changed))
	if changed[policy.KeyRecipients] == policy.Listed && imp.lacksList(scope) {
		imp.noteNoEffect("recipients=listed has no effect for a domain without a list (to create one: bsmtpd recipients add DOMAIN ADDRESS...)")
	}
	_, err := command.Propose(imp.ctx, imp.node, policy.Put{Scope: scope, Set: changed, By: endpoint.CallerOf(imp.ctx).Name})
	if kind := mail.KindOf(err); err != nil && (kind == mail.NotFound || kind == mail.Invalid) {
		imp.reject(scope.String() + ": " + err.Error())
		return nil, nil
	}
	return diff, err
}
