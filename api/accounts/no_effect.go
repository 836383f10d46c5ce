package accounts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// This file explains settings that are stored but have no effect. The explanations follow a successful
// change, so a record that cannot be read yields no explanation instead of an error.

func joinNotes(notes ...string) string {
	return strings.Join(slices.DeleteFunc(notes, func(n string) bool { return n == "" }), "; ")
}

// filterOffReason returns why no mail in scope is filtered, with the caller's remedy, or "" if some is. The zero Caller
// gets an operator's remedy. settings holds changes that may not be stored yet.
func (h *SettingsHandler) filterOffReason(c endpoint.Caller, dir directory.Reader, scope policy.Scope, settings policy.Settings) string {
	a, _ := dir.Account(scope.Login)
	if a == nil {
		return ""
	}
	if !a.Filtered {
		owner := cmp.Or(a.Owner, a.Login) // a user mailbox has the filter of its account
		remedy := c.OperatorRemedy(fmt.Sprintf("to turn it on: bsmtpd account set %s --filtered", owner))
		return fmt.Sprintf("the spam filter is off for account %s (%s)", owner, remedy)
	}
	own, layers, err := h.Layers(scope)
	if err != nil {
		return ""
	}
	if value, ok := settings["filtering"]; ok && value != own["filtering"] {
		layers[0] = policy.Settings{"filtering": value}
	}
	if !policy.Resolve(layers...).Off {
		return ""
	}
	if scope.Domain != "" {
		remedy := c.Remedy(fmt.Sprintf("to turn it on: bsmtpd domain set %s --filtering on", scope.Domain))
		return fmt.Sprintf("filtering is off for %s (%s)", scope, remedy)
	}
	domains, _ := dir.DomainsOf(scope.Login)
	if slices.ContainsFunc(domains, func(d directory.Domain) bool {
		return h.ownSettings(policy.Scope{Login: scope.Login, Domain: d.Name})["filtering"] == policy.On
	}) {
		return ""
	}
	remedy := c.Remedy(fmt.Sprintf("to turn it on: bsmtpd account set %s --filtering on", scope.Login))
	return fmt.Sprintf("filtering is off for %s (%s)", scope, remedy)
}

// FilterOffReason returns why no mail in scope is filtered, with the caller's remedy, or "" if some is.
func (h *SettingsHandler) FilterOffReason(c endpoint.Caller, scope policy.Scope) string {
	return h.filterOffReason(c, h.Node.Directory(), scope, nil)
}

// settingsNoEffect explains which of the given settings have no effect for scope. It returns "" if all of them take
// effect.
func (h *SettingsHandler) settingsNoEffect(dir directory.Reader, scope policy.Scope, settings policy.Settings) string {
	settings, _ = settings.Canonical() // checked before
	var notes, keys []string
	if scope.Domain != "" && settings[policy.KeyRecipients] != "" {
		if d, _ := dir.Domain(scope.Domain); d != nil && !d.IsPushed() {
			notes = append(notes, fmt.Sprintf("recipients has no effect, because %s is of kind %s, which determines the valid recipients", scope, displayKind(d)))
			delete(settings, policy.KeyRecipients)
		}
	}
	for _, setting := range policy.AllSettings() {
		switch value := settings[setting.Key]; {
		case value == "":
		case setting.Key == policy.KeyRecipients && (value == policy.Listed || value == policy.Off):
		case setting.Key == "filtering" && value == policy.Off:
		default:
			keys = append(keys, setting.Key)
		}
	}
	if len(keys) == 0 {
		return joinNotes(notes...)
	}
	if reason := h.filterOffReason(endpoint.Caller{}, dir, scope, settings); reason != "" {
		verb := "has"
		if len(keys) > 1 {
			verb = "have"
		}
		notes = append(notes, fmt.Sprintf("%s %s no effect, because %s", strings.Join(keys, ", "), verb, reason))
	}
	return joinNotes(notes...)
}

// noEffectNote explains which of the filter settings that were just stored for scope have no effect.
func (h *SettingsHandler) noEffectNote(scope policy.Scope, requested wire.Filters) string {
	settings, _ := policy.Settings(requested).Canonical() // checked before
	note := h.settingsNoEffect(h.Node.Directory(), scope, settings)
	if settings[policy.KeyRecipients] == policy.Listed && h.isDormant(scope) {
		note = joinNotes(note, "recipients=listed has no effect yet: check the list, then "+activationAdvice(scope))
	}
	if domains := h.overridingDomains(scope, requested); len(domains) > 0 {
		note = joinNotes(note, fmt.Sprintf("the change does not apply to %s, where the domain has its own value; see: bsmtpd domain show %s",
			endpoint.JoinNames(domains), domains[0]))
	}
	return note
}

// overridingDomains returns the domains of an account that have another value than it for one of the requested settings. It
// returns nil if scope is a domain.
func (h *SettingsHandler) overridingDomains(scope policy.Scope, requested wire.Filters) (names []string) {
	settings, _ := policy.Settings(requested).Canonical() // checked before
	if scope.Domain != "" || len(settings) == 0 {
		return nil
	}
	_, layers, _ := h.Layers(scope)
	domains, _ := h.Node.Directory().DomainsOf(scope.Login)
	for _, d := range domains {
		own := h.ownSettings(policy.Scope{Login: scope.Login, Domain: d.Name})
		differs := func(s policy.Setting) bool {
			_, isRequested := settings[s.Key]
			value, _ := s.Effective(layers...)
			return isRequested && own[s.Key] != "" && own[s.Key] != value
		}
		if slices.ContainsFunc(policy.AllSettings(), differs) {
			names = append(names, string(d.Name))
		}
	}
	return names
}

// putNoEffectNote is noEffectNote for a reply that has no field for empty recipient lists.
func (h *SettingsHandler) putNoEffectNote(scope policy.Scope, requested wire.Filters) string {
	note := h.noEffectNote(scope, requested)
	if settings, _ := policy.Settings(requested).Canonical(); settings[policy.KeyRecipients] != policy.Listed {
		return note
	}
	_, layers, _ := h.Layers(scope)
	domains, _ := h.domainsWithoutList(scope, layers)
	if len(domains) == 0 {
		return note
	}
	names := make([]string, len(domains))
	for i, d := range domains {
		names[i] = string(d)
	}
	return joinNotes(note, "recipients=listed has no effect while there is no list for "+endpoint.JoinNames(names)+" (to create one: bsmtpd recipients add DOMAIN ADDRESS...)")
}

func activationAdvice(scope policy.Scope) string {
	target := "account set " + string(scope.Login)
	if scope.Domain != "" {
		target = "domain set " + string(scope.Domain)
	}
	return fmt.Sprintf("run \"bsmtpd %s --recipients listed\" with no other flag", target)
}

// isDormant reports whether recipients=listed is the effective setting for scope but is not enforced, because the
// filter is off and the list was never activated (doc/howto/upgrade-older.md).
func (h *SettingsHandler) isDormant(scope policy.Scope) bool {
	dir := h.Node.Directory()
	if scope.Domain != "" {
		if d, _ := dir.Domain(scope.Domain); d == nil || !d.IsPushed() {
			return false
		}
	}
	_, layers, err := h.Layers(scope)
	setting, _ := policy.LookupSetting(policy.KeyRecipients)
	if value, _ := setting.Effective(layers...); err != nil || value != policy.Listed {
		return false
	}
	enforced, err := h.Node.Policy().ListEnforced(scope)
	return err == nil && !enforced && h.filterOffReason(endpoint.Caller{}, dir, scope, nil) != ""
}

// keepDormant removes recipients=listed from settings if it repeats the scope's own setting or, if inherited is
// true, a dormant setting that the scope inherits. Clients often send back all the settings that they have read,
// and that must not activate a stale list.
func (h *SettingsHandler) keepDormant(scope policy.Scope, settings wire.Filters, inherited bool) wire.Filters {
	canonical, err := policy.Settings(settings).Canonical()
	if err != nil || canonical[policy.KeyRecipients] != policy.Listed {
		return settings
	}
	if h.ownSettings(scope)[policy.KeyRecipients] == policy.Listed || inherited && h.isDormant(scope) {
		delete(canonical, policy.KeyRecipients)
	}
	return wire.Filters(canonical)
}

// setFilter serves the endpoints that change only filter settings. A request that names nothing but
// recipients=listed activates a dormant setting.
func (h *SettingsHandler) setFilter(ctx context.Context, scope policy.Scope, requested wire.Filters) (*endpoint.Response[wire.EffectiveFilter], error) {
	settings := requested
	if len(settings) > 1 {
		settings = h.keepDormant(scope, settings, true)
	}
	modified, err := h.putFilter(ctx, scope, settings)
	if err != nil {
		return nil, err
	}
	out, err := h.effectiveSettings(scope)
	if err == nil {
		out.Body.Modified = &modified
		out.Body.NoEffect = h.noEffectNote(scope, requested)
		out.Body.Overridden = h.overridingDomains(scope, requested)
	}
	return out, err
}

// routeNoEffect returns a note if a domain has a route or backup MX setting that has no effect, and "" otherwise.
func routeNoEffect(d *directory.Domain) string {
	hasRoute := d.Route != (nexthop.Route{}) || d.FallbackRoute != (nexthop.Route{})
	subject := "the route has"
	switch {
	case d.IsPushed() || !hasRoute && !d.BackupMX:
		return ""
	case !hasRoute:
		subject = "backup MX has"
	case d.BackupMX:
		subject = "the route and backup MX have"
	}
	return fmt.Sprintf("%s no effect on new mail, because domain %s is of kind %s", subject, d.Name, displayKind(d))
}

// removalNoEffect returns a note if a patch removes IP addresses or aliases that the account did not have, and ""
// otherwise. After a typing error, the intended one would stay in use unnoticed.
func removalNoEffect(old *directory.Account, p *wire.AccountPatch) string {
	const format = "%s was not %s of account %s; see: bsmtpd account show %[3]s"
	var notes []string
	addrs, _ := parseAddrs(p.RemoveAddresses) // checked before
	for _, addr := range addrs {
		if !slices.Contains(old.Addresses, addr) {
			notes = append(notes, fmt.Sprintf(format, addr, "an IP address", old.Login))
		}
	}
	for _, alias := range lowerAll(p.RemoveAliases) {
		if !slices.Contains(old.Aliases, alias) {
			notes = append(notes, fmt.Sprintf(format, alias, "an alias", old.Login))
		}
	}
	return joinNotes(notes...)
}

// fallbackNoEffect returns a note that names the domains that do not use the account's fallback route and have none of
// their own, or "" if there are none.
func fallbackNoEffect(dir directory.Reader, login mail.Login) string {
	var names []string
	domains, _ := dir.DomainsOf(login)
	for _, d := range domains {
		if d.IsPushed() && d.Route.Host != "" && d.FallbackRoute.Host == "" {
			names = append(names, string(d.Name))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("the fallback route does not apply to %s, because a domain with its own route needs its own fallback: "+
		"bsmtpd domain set %s --fallback-route HOST", endpoint.JoinNames(names), names[0])
}

// lifetimesNoEffect returns a note if a domain has a delay warning or queue lifetime that has no effect, and ""
// otherwise.
func lifetimesNoEffect(d *directory.Domain, lifetimes spool.Lifetimes) string {
	if d.IsPushed() || len(d.AddressRoutes) > 0 || lifetimes == (spool.Lifetimes{}) {
		return ""
	}
	return fmt.Sprintf("delay_after and max_age have no effect on new mail, because domain %s is of kind %s", d.Name, displayKind(d))
}

// noteNoEffect counts the current line as having settings without effect, unless note is empty.
// Only the first note of an import is kept.
func (imp *importer) noteNoEffect(note string) {
	if note == "" || imp.noEffectLine == imp.line {
		return
	}
	imp.noEffectLine = imp.line
	if imp.NoEffectCount++; imp.NoEffect == "" {
		imp.NoEffect = fmt.Sprintf("%s:%d: %s", imp.file.Name, imp.line, note)
	}
}

// lacksList reports whether scope has no domain yet, or has a pushed domain without a recipient list.
func (imp *importer) lacksList(scope policy.Scope) bool {
	domains := []directory.Domain{{Name: scope.Domain}}
	if scope.Domain == "" {
		domains, _ = imp.node.Directory().DomainsOf(scope.Login)
	}
	return len(domains) == 0 || slices.ContainsFunc(domains, func(d directory.Domain) bool {
		state, err := imp.node.Learned().Domain(scope.Login, d.Name, imp.node.Now())
		return err == nil && d.IsPushed() && state.List.Addresses == 0
	})
}

// listNoEffect returns a note if a domain's recipient list has no effect, and "" otherwise.
func (h *SettingsHandler) listNoEffect(d *directory.Domain) string {
	scope := policy.Scope{Login: d.Login, Domain: d.Name}
	if !d.IsPushed() {
		return fmt.Sprintf("the list has no effect, because %s is of kind %s, which determines the valid recipients", scope, displayKind(d))
	}
	_, layers, err := h.Layers(scope)
	if err != nil {
		return ""
	}
	isFiltered := h.filterOffReason(endpoint.Caller{}, h.Node.Directory(), scope, nil) == ""
	if isFiltered && policy.Resolve(layers...).Recipients != policy.Off {
		return ""
	}
	if enforced, err := h.Node.Policy().ListEnforced(scope); err != nil || enforced {
		return ""
	}
	return fmt.Sprintf("the list has no effect yet; to reject all other addresses: bsmtpd domain set %s --recipients listed", d.Name)
}

// DormantListWarnings returns a status warning that names the accounts and domains whose own or inherited
// recipients=listed is dormant. The provider's default is a setting of the filter only, and is not reported.
func (h *SettingsHandler) DormantListWarnings() (warnings []string, err error) {
	var names []string
	reported := map[mail.Login]bool{}
	for scope := range h.Node.Policy().DormantCandidates(&err) {
		own := h.ownSettings(scope)[policy.KeyRecipients] == policy.Listed
		inherited := !reported[scope.Login] && h.ownSettings(policy.Scope{Login: scope.Login})[policy.KeyRecipients] == policy.Listed
		if (own || inherited) && h.isDormant(scope) {
			names = append(names, scope.String())
			reported[scope.Login] = reported[scope.Login] || scope.Domain == ""
		}
	}
	if len(names) == 0 {
		return nil, err
	}
	return []string{`recipients=listed is not enforced for ` + endpoint.JoinNames(names) + `, because it was set when it still required the spam filter: check each list ("bsmtpd recipients list DOMAIN"), then run "bsmtpd domain set DOMAIN --recipients listed" or "bsmtpd account set LOGIN --recipients listed", or use --recipients off`}, err
}

// displayKind returns a domain's kind as the command line spells it.
func displayKind(d *directory.Domain) string {
	if d.Kind == directory.KindMailbox {
		return "mailbox"
	}
	return d.Kind.String()
}
