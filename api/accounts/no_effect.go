package accounts

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file explains settings that are stored but have no effect. The explanations follow a successful
// change, so a record that cannot be read yields no explanation instead of an error.

func joinNotes(notes ...string) string {
	return strings.Join(slices.DeleteFunc(notes, func(n string) bool { return n == "" }), "; ")
}

// filterOff returns why no mail of w is filtered, with the remedy, or "" if some is. set holds changes
// that may not be stored yet.
func (h *SettingsHandler) filterOff(dir directory.Reader, w policy.Scope, set policy.Settings) string {
	a, _ := dir.Account(w.Login)
	if a == nil {
		return ""
	}
	if !a.Filtered {
		return fmt.Sprintf("the spam filter is off for account %s (to turn it on: bsmtpd account set %[1]s --filtered)", w.Login)
	}
	own, layers, err := h.Layers(w)
	if err != nil {
		return ""
	}
	if value, named := set["filtering"]; named && value != own["filtering"] {
		layers[0] = policy.Settings{"filtering": value}
	}
	if !policy.Resolve(layers...).Off {
		return ""
	}
	if w.Domain != "" {
		return fmt.Sprintf("filtering is off for %s (to turn it on: bsmtpd domain set %s --filtering on)", w, w.Domain)
	}
	domains, _ := dir.DomainsOf(w.Login)
	if slices.ContainsFunc(domains, func(d directory.Domain) bool {
		return h.wishes(policy.Scope{Login: w.Login, Domain: d.Name})["filtering"] == policy.On
	}) {
		return ""
	}
	return fmt.Sprintf("filtering is off for %s (to turn it on: bsmtpd account set %s --filtering on)", w, w.Login)
}

// inertSettings explains which of the settings in set have no effect for w. It is empty if all have one.
func (h *SettingsHandler) inertSettings(dir directory.Reader, w policy.Scope, set policy.Settings) string {
	set, _ = set.Canonical() // checked before
	var notes, keys []string
	if w.Domain != "" && set[policy.KeyRecipients] != "" {
		if d, _ := dir.Domain(w.Domain); d != nil && !d.IsPushed() {
			notes = append(notes, fmt.Sprintf("recipients has no effect, because %s is of kind %s, which determines the valid recipients", w, displayKind(d)))
			delete(set, policy.KeyRecipients)
		}
	}
	for _, one := range policy.AllSettings() {
		switch value := set[one.Key]; {
		case value == "":
		case one.Key == policy.KeyRecipients && (value == policy.Listed || value == policy.Off):
		case one.Key == "filtering" && value == policy.Off:
		default:
			keys = append(keys, one.Key)
		}
	}
	if len(keys) == 0 {
		return joinNotes(notes...)
	}
	if why := h.filterOff(dir, w, set); why != "" {
		verb := "has"
		if len(keys) > 1 {
			verb = "have"
		}
		notes = append(notes, fmt.Sprintf("%s %s no effect, because %s", strings.Join(keys, ", "), verb, why))
	}
	return joinNotes(notes...)
}

// noEffect explains which of the filter settings that were just stored for w have no effect.
func (h *SettingsHandler) noEffect(w policy.Scope, given wire.Filters) string {
	set, _ := policy.Settings(given).Canonical() // checked before
	note := h.inertSettings(h.Node.Directory(), w, set)
	if set[policy.KeyRecipients] == policy.Listed && h.isDormant(w) {
		note = joinNotes(note, "recipients=listed has no effect yet: check the list, then "+activationOf(w))
	}
	return note
}

// noEffectOfPut is noEffect for a reply that has no field for empty recipient lists.
func (h *SettingsHandler) noEffectOfPut(w policy.Scope, given wire.Filters) string {
	note := h.noEffect(w, given)
	if set, _ := policy.Settings(given).Canonical(); set[policy.KeyRecipients] != policy.Listed {
		return note
	}
	_, layers, _ := h.Layers(w)
	domains, _ := h.unlisted(w, layers)
	if len(domains) == 0 {
		return note
	}
	names := make([]string, len(domains))
	for i, d := range domains {
		names[i] = string(d)
	}
	return joinNotes(note, "recipients=listed has no effect while there is no list for "+endpoint.JoinNames(names)+" (to create one: bsmtpd recipients add DOMAIN ADDRESS...)")
}

func activationOf(w policy.Scope) string {
	target := "account set " + string(w.Login)
	if w.Domain != "" {
		target = "domain set " + string(w.Domain)
	}
	return fmt.Sprintf("run \"bsmtpd %s --recipients listed\" with no other flag, once all nodes are upgraded", target)
}

// isDormant reports whether recipients=listed is in force for w, but applies neither with the filter nor without it.
func (h *SettingsHandler) isDormant(w policy.Scope) bool {
	dir := h.Node.Directory()
	if w.Domain != "" {
		if d, _ := dir.Domain(w.Domain); d == nil || !d.IsPushed() {
			return false
		}
	}
	_, layers, err := h.Layers(w)
	setting, _ := policy.LookupSetting(policy.KeyRecipients)
	if value, _ := setting.Effective(layers...); err != nil || value != policy.Listed {
		return false
	}
	enforced, err := h.Node.Policy().ListEnforced(w)
	return err == nil && !enforced && h.filterOff(dir, w, nil) != ""
}

// keepDormant returns set without a recipients=listed that repeats w's own setting or, if inherited is true,
// a dormant setting that w inherits. Programs send back all that they have read, and that must not activate a stale list.
func (h *SettingsHandler) keepDormant(w policy.Scope, set wire.Filters, inherited bool) wire.Filters {
	canonical, err := policy.Settings(set).Canonical()
	if err != nil || canonical[policy.KeyRecipients] != policy.Listed {
		return set
	}
	if h.wishes(w)[policy.KeyRecipients] == policy.Listed || inherited && h.isDormant(w) {
		delete(canonical, policy.KeyRecipients)
	}
	return wire.Filters(canonical)
}

// setFilter serves the endpoints that change only filter settings. A request that names nothing but
// recipients=listed activates a dormant setting.
func (h *SettingsHandler) setFilter(ctx context.Context, w policy.Scope, given wire.Filters) (*endpoint.Response[wire.FilterInForce], error) {
	set := given
	if len(set) > 1 {
		set = h.keepDormant(w, set, true)
	}
	if err := h.putFilter(ctx, w, set); err != nil {
		return nil, err
	}
	out, err := h.inForce(w)
	if err == nil {
		out.Body.NoEffect = h.noEffect(w, given)
	}
	return out, err
}

// inertRoute explains that a domain's route has no effect, or is empty.
func inertRoute(d *directory.Domain) string {
	if d.IsPushed() || d.Route == (directory.Route{}) {
		return ""
	}
	return fmt.Sprintf("the route has no effect on new mail, because domain %s is of kind %s", d.Name, displayKind(d))
}

// inertAges explains that a domain's delay warning and queue lifetime have no effect, or is empty.
func inertAges(d *directory.Domain, ages spool.Lifetimes) string {
	if d.IsPushed() || ages == (spool.Lifetimes{}) {
		return ""
	}
	return fmt.Sprintf("delay_after and max_age have no effect on new mail, because domain %s is of kind %s", d.Name, displayKind(d))
}

// noteNoEffect counts the current line as having settings without effect, unless note is empty.
// Only the first note of an import is kept.
func (m *importer) noteNoEffect(note string) {
	if note == "" || m.noEffectLine == m.line {
		return
	}
	m.noEffectLine = m.line
	if m.NoEffectCount++; m.NoEffect == "" {
		m.NoEffect = fmt.Sprintf("%s:%d: %s", m.file, m.line, note)
	}
}

// lacksList reports whether w has no domain yet, or a pushed domain without a recipient list.
func (m *importer) lacksList(w policy.Scope) bool {
	domains := []directory.Domain{{Name: w.Domain}}
	if w.Domain == "" {
		domains, _ = m.to.Directory().DomainsOf(w.Login)
	}
	return len(domains) == 0 || slices.ContainsFunc(domains, func(d directory.Domain) bool {
		known, err := m.node.Learned().Domain(w.Login, d.Name, m.node.Now())
		return err == nil && d.IsPushed() && known.List.Addresses == 0
	})
}

// inertList explains that a domain's recipient list has no effect, or is empty.
func (h *SettingsHandler) inertList(d *directory.Domain) string {
	w := policy.Scope{Login: d.Login, Domain: d.Name}
	if !d.IsPushed() {
		return fmt.Sprintf("the list has no effect, because %s is of kind %s, which determines the valid recipients", w, displayKind(d))
	}
	_, layers, err := h.Layers(w)
	if err != nil || h.filterOff(h.Node.Directory(), w, nil) == "" && policy.Resolve(layers...).Recipients != policy.Off {
		return ""
	}
	if enforced, err := h.Node.Policy().ListEnforced(w); err != nil || enforced {
		return ""
	}
	return fmt.Sprintf("the list has no effect yet; to reject all other addresses: bsmtpd domain set %s --recipients listed", d.Name)
}

// DormantListWarnings returns a status warning that names the accounts and domains whose own or inherited
// recipients=listed is dormant. The provider's default is a setting of the filter only, and is not reported.
func (h *SettingsHandler) DormantListWarnings() (warnings []string, err error) {
	var names []string
	named := map[mail.Login]bool{}
	for w := range h.Node.Policy().DormantCandidates(&err) {
		own := h.wishes(w)[policy.KeyRecipients] == policy.Listed
		inherited := !named[w.Login] && h.wishes(policy.Scope{Login: w.Login})[policy.KeyRecipients] == policy.Listed
		if (own || inherited) && h.isDormant(w) {
			names = append(names, w.String())
			named[w.Login] = named[w.Login] || w.Domain == ""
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
