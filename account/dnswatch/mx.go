package dnswatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// This file checks where a domain's mail is delivered: its MX records, and the host names that spammers try without
// an MX lookup.

// normalizeHost returns name in lower case and without a trailing dot. The "." of a null MX is kept.
func normalizeHost(name string) string {
	return cmp.Or(strings.ToLower(strings.TrimSuffix(name, ".")), ".")
}

func formatMX(pref int, name string) string { return fmt.Sprintf("%d %s", pref, name) }

// mxCheck returns the check of a domain's MX records. backup is directory.Domain.BackupMX.
func (env *environment) mxCheck(domain mail.Domain, backup bool) recordCheck {
	return recordCheck{findings.MX, string(domain), func(ctx context.Context, dns host.DNS) (f findings.Finding) {
		published, _, err := dns.MX(ctx, string(domain))
		records := make([]net.MX, len(published))
		for i, mx := range published {
			records[i] = net.MX{Host: normalizeHost(mx.Host), Pref: mx.Pref}
		}
		slices.SortFunc(records, func(a, b net.MX) int { return cmp.Or(cmp.Compare(a.Pref, b.Pref), cmp.Compare(a.Host, b.Host)) })
		for _, mx := range records {
			f.Found = append(f.Found, formatMX(int(mx.Pref), mx.Host))
		}
		switch {
		case errors.Is(err, host.ErrNoName):
			f.Verdict = findings.NXDomain
		case err != nil && !host.IsNotFound(err):
			f.Verdict = findings.NoAnswer
		case len(records) == 0:
			f.Verdict = findings.NoMX
		case len(records) == 1 && records[0].Host == ".":
			f.Verdict = findings.NullMX
		default:
			f.Verdict = env.evaluateMX(ctx, dns, records, backup)
		}
		if backup && f.Verdict.IsFault() {
			return env.completeBackupFault(ctx, dns, domain, records, f)
		}
		if f.Verdict.IsFault() {
			f.Expected = env.recommendedMX(domain, records, f.Verdict)
		}
		if i := slices.IndexFunc(records, func(mx net.MX) bool { return !env.isProviderMX(mx) }); i >= 0 && f.Verdict.IsFault() {
			f.Verdict = cmp.Or(env.detectMXTypo(domain, records[i]), f.Verdict)
		}
		return f
	}}
}

// completeBackupFault adds the expected records to a fault of a backup MX domain. They keep the domain's other
// servers, but not mistyped records or other names for the provider's hosts.
func (env *environment) completeBackupFault(ctx context.Context, dns host.DNS, domain mail.Domain, records []net.MX, f findings.Finding) findings.Finding {
	var others []net.MX
	for _, mx := range records[:min(len(records), maxFoundRecords)] {
		if typo := env.detectMXTypo(domain, mx); typo != "" {
			f.Verdict = typo
		} else if !env.isProviderMX(mx) && !env.isAlias(ctx, dns, mx) {
			others = append(others, mx)
		}
	}
	for _, mx := range dnsrecords.RecommendedMX(env.settings.mxHosts, true, others) {
		f.Expected = append(f.Expected, formatMX(int(mx.Pref), mx.Host))
	}
	return f
}

// isAlias reports whether an MX host resolves only to addresses of the provider's hosts.
func (env *environment) isAlias(ctx context.Context, dns host.DNS, mx net.MX) bool {
	addrs, _, _ := dns.Addrs(ctx, mx.Host) // the lookup only selects among faults
	return len(addrs) > 0 && len(env.foreignAddrs(addrs)) == 0
}

// detectMXTypo returns the verdict for an MX record that was entered incorrectly, and so does not indicate another
// provider. It returns "" for other records.
func (env *environment) detectMXTypo(domain mail.Domain, mx net.MX) findings.Verdict {
	name, inDomain := strings.CutSuffix(mx.Host, "."+string(domain))
	if _, err := netip.ParseAddr(name); err == nil {
		return findings.MXIsAddress
	} else if inDomain && slices.Contains(env.settings.mxHosts, name) {
		return findings.MXMissingDot
	}
	return ""
}

func (env *environment) isProviderMX(mx net.MX) bool {
	return slices.Contains(env.settings.mxHosts, mx.Host)
}

// evaluateMX requires all of the provider's hosts, at any preference. Other hosts must have strictly higher
// preference values, because senders choose randomly among equal ones (RFC 5321 section 5.1). That does not
// apply if the provider is the backup MX. records must be sorted by preference.
func (env *environment) evaluateMX(ctx context.Context, dns host.DNS, records []net.MX, backup bool) findings.Verdict {
	listed := map[string]bool{}
	lastPref := records[len(records)-1].Pref
	for _, mx := range records {
		if env.isProviderMX(mx) {
			listed[mx.Host], lastPref = true, mx.Pref
		}
	}
	if backup && len(listed) == len(env.settings.mxHosts) {
		return findings.OK
	}
	var aliasPrefs, foreignPrefs []uint16 // preferences of other names for the provider's hosts, and of foreign hosts
	for _, mx := range records {
		if env.isProviderMX(mx) || mx.Pref > lastPref {
			continue
		}
		if len(aliasPrefs)+len(foreignPrefs) == maxFoundRecords {
			break
		}
		if env.isAlias(ctx, dns, mx) {
			aliasPrefs = append(aliasPrefs, mx.Pref)
		} else {
			foreignPrefs = append(foreignPrefs, mx.Pref)
		}
	}
	switch {
	case len(listed)+len(aliasPrefs) == 0:
		return findings.MXElsewhere
	case !backup && len(foreignPrefs) > 0 && (len(listed) > 0 || foreignPrefs[0] <= slices.Max(aliasPrefs)):
		return findings.MXCompeting
	case len(aliasPrefs) > 0:
		return findings.MXAlias
	case len(listed) < len(env.settings.mxHosts):
		return findings.MXIncomplete
	}
	return findings.OK
}

// recommendedMX returns the MX records that a domain should publish: the provider's hosts, followed by any existing
// backup MX hosts. If the domain points entirely to another provider, that provider's hosts are not kept as
// backups.
func (env *environment) recommendedMX(domain mail.Domain, records []net.MX, verdict findings.Verdict) (out []string) {
	for i, h := range env.settings.mxHosts {
		out = append(out, formatMX(dnsrecords.MXPreferenceStep*(i+1), h))
	}
	for _, mx := range records[:min(len(records), maxFoundRecords)] {
		if (verdict == findings.MXCompeting || verdict == findings.MXIncomplete) && !env.isProviderMX(mx) && mx.Host != "." && env.detectMXTypo(domain, mx) == "" && int(mx.Pref) > dnsrecords.MXPreferenceStep*len(env.settings.mxHosts) {
			out = append(out, formatMX(int(mx.Pref), mx.Host))
		}
	}
	return out
}

// foreignAddrs returns addrs without the addresses of the provider's MX hosts.
func (env *environment) foreignAddrs(addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return slices.Contains(env.mxAddrs, a) })
}

// bypassCheck returns a check of whether the host prefix+domain resolves to the customer's mail server, which would
// let spam bypass the filter. A name that resolves to a web host or to the provider is harmless.
func (env *environment) bypassCheck(prefix string, acct *directory.Account, d *directory.Domain) recordCheck {
	name := prefix + string(d.Name)
	return recordCheck{findings.Host, name, func(ctx context.Context, dns host.DNS) findings.Finding {
		addrs, _, err := dns.Addrs(ctx, name)
		var serverAddrs []netip.Addr
		if addrs = env.foreignAddrs(addrs); len(addrs) > 0 {
			serverAddrs, err = customerServerAddrs(ctx, dns, acct, d)
		}
		f := findings.Finding{Verdict: findings.OK}
		for _, a := range slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare) {
			if slices.Contains(serverAddrs, a) {
				f.Verdict, f.Found = findings.HostBypass, append(f.Found, a.String())
			}
		}
		if f.Verdict == findings.OK && err != nil && !host.IsNotFound(err) {
			f.Verdict = findings.NoAnswer
		}
		return f
	}}
}

// customerServerAddrs returns the addresses of the customer's mail server. If the lookup fails, it returns the
// account's fixed addresses along with the error.
func customerServerAddrs(ctx context.Context, dns host.DNS, acct *directory.Account, d *directory.Domain) ([]netip.Addr, error) {
	route := directory.RouteOf(acct, d)
	if route.Host == "" || route.Session { // the host of a session route is only the name in a certificate
		return acct.Addresses, nil
	}
	if a, err := netip.ParseAddr(route.Host); err == nil {
		return append(slices.Clip(acct.Addresses), a.Unmap()), nil
	}
	addrs, _, err := dns.Addrs(ctx, route.Host)
	return slices.Concat(acct.Addresses, addrs), err
}
