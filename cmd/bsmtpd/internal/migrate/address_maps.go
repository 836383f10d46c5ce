package migrate

import (
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// addressMaps are tables whose keys are addresses or "@domain".
type addressMaps struct {
	postfix.Maps
	byDomain map[string][]*postfix.Entry // keys without a domain are under ""
}

func readAddressMaps(cfg *postfix.Config, params ...string) addressMaps {
	m := addressMaps{byDomain: map[string][]*postfix.Entry{}}
	for _, name := range params {
		m.add(cfg.Maps(name))
	}
	return m
}

// add appends tables.
func (m *addressMaps) add(tables postfix.Maps) {
	earlier := m.Maps
	m.Maps = append(m.Maps, tables...)
	for e := range tables.All() {
		if _, domain, _ := postfix.SplitAddress(e.Key); earlier.Lookup(e.Key) == nil {
			m.byDomain[domain] = append(m.byDomain[domain], e)
		}
	}
}

// completeKeys adds an entry for each address that a key without a domain stands for. In all address tables, such a key
// applies to myorigin and to the domains in mydestination.
func (p *planner) completeKeys() {
	for e := range p.canonical.All() {
		p.cfg.Problemf(e.Position, "canonical_maps:"+e.Key, "address rewriting of %s is not translated; add a forward if the address receives mail", e.Key)
	}
	if slices.ContainsFunc(p.Domains, func(d *Domain) bool { return d.class == classLocal && d.Kind == directory.KindPush }) {
		p.localMaps = readAddressMaps(p.cfg)
		p.localMaps.add(p.localRecipients())
	}
	for _, m := range []*addressMaps{&p.virtual, &p.mailboxMaps, &p.relayRecipients, &p.canonical, &p.localMaps} {
		var entries []postfix.Entry
		for _, d := range p.Domains {
			if d.Name != p.origin && p.classes[classLocal].Match(d.Name) == nil {
				continue
			}
			for _, e := range m.byDomain[""] {
				if p.domains[e.Key] == nil { // the same table often lists the domains too
					entries = append(entries, postfix.Entry{Position: e.Position, Key: e.Key + "@" + d.Name, Value: e.Value})
				}
			}
		}
		if entries != nil {
			m.add(postfix.Maps{postfix.NewTable(entries)})
		}
	}
}

// reportUnusedEntries reports the table entries that belong to no migrated domain.
func (p *planner) reportUnusedEntries() {
	for _, m := range []*addressMaps{&p.virtual, &p.mailboxMaps, &p.relayRecipients} {
		for _, domain := range slices.Sorted(maps.Keys(m.byDomain)) {
			switch entries := m.byDomain[domain]; {
			case domain == "" || p.domains[domain] != nil:
			case m == &p.virtual && !p.isHostName(domain):
				p.cfg.Problemf(entries[0].Position, "alias:@"+domain, "aliases in %s are not translated (%d), because it is not a migrated domain; Postfix also applies them to outbound mail", domain, len(entries))
			default:
				p.cfg.Notef(entries[0].Position, "entries for %s are not translated (%d), because it is not a migrated domain", domain, len(entries))
			}
		}
	}
}
