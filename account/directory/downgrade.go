package directory

import (
	"bytes"
	"fmt"
	"slices"

	"bsmtpd/internal/cborscan"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// maxScannedPerChange limits the records that DowngradePresence scans, as a multiple of its limit on changes.
const maxScannedPerChange = 10

// DowngradePresence clears the presence fields that builds without TimedEvent cannot decode. It scans a batch of
// records after the given login and changes at most limit of them. last is the login at which to resume, or empty
// if the scan is complete.
func DowngradePresence(tx kv.Tx, after mail.Login, limit int) (changed int, last mail.Login, err error) {
	type update struct{ key, value []byte }
	var updates []update
	scanned, lower := 0, presenceKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	for k, v := range tx.Scan(lower, kv.PrefixEnd([]byte(presencePrefix)), &err) {
		if p, derr := presenceTable.Decode(k, v); derr == nil && p.downgrade() {
			updates = append(updates, update{bytes.Clone(k), kv.Encode(p)})
		}
		if scanned++; len(updates) == limit || scanned == limit*maxScannedPerChange {
			last = mail.Login(k[len(presencePrefix):])
			break
		}
	}
	for _, r := range updates {
		if err == nil {
			err = tx.Set(r.key, r.value)
		}
	}
	return len(updates), last, err
}

// downgrade clears the fields that older builds cannot decode, and reports whether any was set.
func (p *Presence) downgrade() (changed bool) {
	changed, p.PastAddresses = len(p.PastAddresses) > 0, nil
	for i := range p.Sessions {
		s := &p.Sessions[i]
		changed = changed || s.At != 0 || s.MultiSessionID != "" || s.Reconnected || s.Line != "" || s.Parent != "" || s.SelfReported
		s.At, s.MultiSessionID, s.Reconnected, s.Line, s.Parent, s.SelfReported = 0, "", false, "", "", false
		changed = changed || s.Tunnel != ""
		s.Tunnel = ""
	}
	return changed
}

// ClearRouteSetters clears CustomerRoute and PartnerRoute in up to limit records, because older builds cannot
// decode them.
func ClearRouteSetters(tx kv.Tx, limit int) (changed int, err error) {
	changed, err = clearRouteFlags(tx, accountTable, limit, func(a *Account) (*bool, *bool) { return &a.CustomerRoute, &a.PartnerRoute })
	if err != nil || changed == limit {
		return changed, err
	}
	more, err := clearRouteFlags(tx, domainTable, limit-changed, func(d *Domain) (*bool, *bool) { return &d.CustomerRoute, &d.PartnerRoute })
	return changed + more, err
}

// DowngradeAudit clears Batch in up to limit audit records, because older builds cannot decode it.
func DowngradeAudit(tx kv.Tx, limit int) (changed int, err error) {
	var found []*AuditRecord
	for k, v := range tx.Scan([]byte(auditPrefix), kv.PrefixEnd([]byte(auditPrefix)), &err) {
		lacksBatch := cborscan.Value(v).Fields(func(field uint64, _ cborscan.Value) bool { return field != auditBatchField })
		if lacksBatch {
			continue
		}
		if rec, derr := decodeAuditRecord(k, v); derr == nil && rec.Batch != nil {
			found = append(found, rec)
		}
		if len(found) == limit {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	for _, rec := range found {
		rec.Batch = nil
		if err := tx.Set(auditKey(rec.Seq), kv.Encode(rec)); err != nil {
			return 0, err
		}
	}
	return len(found), nil
}

// DowngradeDomains converts up to limit domains to KindPush, for builds without domain kinds. The audit log records
// their previous settings.
func DowngradeDomains(tx kv.Tx, now mail.Time, limit int) (changed int, err error) {
	var found []*Domain
	for k, v := range tx.Scan([]byte(domainPrefix), kv.PrefixEnd([]byte(domainPrefix)), &err) {
		if d, derr := domainTable.Decode(k, v); derr == nil && !d.IsPushed() {
			if found = append(found, d); len(found) == limit {
				break
			}
		}
	}
	log := auditLog{tx: tx, now: now, by: "cluster downgrade"}
	for _, old := range found {
		d := *old
		d.SetKind(KindPush)
		d.Changed, d.Version = now, d.Version+1
		if err == nil {
			err = tx.Set(domainKey(d.Name), kv.Encode(d))
		}
		if err == nil {
			err = log.recordChange("domain", string(d.Name), old, &d)
		}
	}
	return len(found), err
}

// routingVersion is the first protocol version with subdomains, fallback routes and relay networks.
const routingVersion = 17

func (a *Account) usesRouting() bool {
	return a.FallbackRoute != nexthop.Route{} || len(a.RelayNetworks) > 0
}
func (d *Domain) usesRouting() bool { return d.FallbackRoute != nexthop.Route{} || d.Subdomains }

// NextHopVersion is the first protocol version with extended routes, RADIUS names and backup MX domains.
const NextHopVersion = 23

func (a *Account) hasExtendedRoute() bool {
	return a.Route.IsExtended() || a.FallbackRoute.IsExtended()
}
func (d *Domain) hasExtendedRoute() bool { return d.Route.IsExtended() || d.FallbackRoute.IsExtended() }

// The first protocol versions with the route options messages=N and connections=N.
const (
	messageLimitVersion    = 24
	connectionLimitVersion = 25
)

func hasFormerHosts(r nexthop.Route) bool     { return r.FormerHosts != "" }
func hasMessageLimit(r nexthop.Route) bool    { return r.MaxMessages != 0 }
func hasConnectionLimit(r nexthop.Route) bool { return r.MaxConnections != 0 }

// anyRoute reports whether one of the account's own routes matches.
func (a *Account) anyRoute(matches func(nexthop.Route) bool) bool {
	return matches(a.Route) || matches(a.FallbackRoute)
}

// anyRoute reports whether one of the domain's own routes matches, including those of single addresses.
func (d *Domain) anyRoute(matches func(nexthop.Route) bool) bool {
	addressMatches := func(r AddressRoute) bool { return matches(r.Route) }
	return matches(d.Route) || matches(d.FallbackRoute) || slices.ContainsFunc(d.AddressRoutes, addressMatches)
}

// RequiredProtocol returns the protocol version that can decode the account.
func (a *Account) RequiredProtocol() int {
	switch {
	case a.anyRoute(hasFormerHosts):
		return RenumberVersion
	case a.WhenFull != "":
		return WhenFullVersion
	case a.OutageNotice != OutageDefault:
		return OutageVersion
	case a.anyRoute(hasConnectionLimit):
		return connectionLimitVersion
	case a.anyRoute(hasMessageLimit):
		return messageLimitVersion
	case a.IsMailbox() || a.Allowance != nil || a.NoLoginAddress || len(a.SendAs) > 0:
		return UserMailboxVersion
	case a.hasExtendedRoute() || len(a.RADIUSNames) > 0:
		return NextHopVersion
	case a.usesRouting():
		return routingVersion
	case a.CustomerRoute:
		return RouteSettersVersion
	}
	return 1
}

// RequiredProtocol returns the protocol version that can decode the domain.
func (d *Domain) RequiredProtocol() int {
	switch {
	case d.anyRoute(hasFormerHosts):
		return RenumberVersion
	case d.anyRoute(hasConnectionLimit):
		return connectionLimitVersion
	case d.anyRoute(hasMessageLimit):
		return messageLimitVersion
	case len(d.AddressRoutes) > 0:
		return UserMailboxVersion
	case d.hasExtendedRoute() || d.BackupMX:
		return NextHopVersion
	case d.usesRouting():
		return routingVersion
	case d.CustomerRoute:
		return RouteSettersVersion
	case !d.IsPushed() || len(d.Addresses) > 0:
		return domainKindsVersion
	}
	return 1
}

// CheckDowngrade returns a mail.Conflict error if subdomains, a fallback route or a relay network are in use. An
// older build cannot decode these records, and dropping the settings would make it reject mail.
func (r Reader) CheckDowngrade() error {
	var err error
	for a := range r.Accounts("", &err) {
		if a.usesRouting() {
			return mail.Fail(mail.Conflict, fmt.Sprintf(`older builds do not support the fallback route or relay networks of account %s; remove them first: bsmtpd account set %[1]s --fallback-route "" --relay-network ""`, a.Login))
		}
	}
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	err = nil
	for d := range r.Domains("", &err) {
		if d.usesRouting() {
			return mail.Fail(mail.Conflict, fmt.Sprintf(`older builds do not support the fallback route or subdomains of domain %s; remove them first: bsmtpd domain set %[1]s --fallback-route "" --subdomains=false`, d.Name))
		}
	}
	if mail.IsUndecodable(err) {
		return nil
	}
	return err
}
