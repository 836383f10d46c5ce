package domaindns

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Register adds the handler's endpoints to the API.
func (h *CheckHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "relay")
	g.ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", "/domains/{domain}/spf", "get-spf",
		"Get a domain's SPF record, its DNS lookup count and the recommended record", h.getSPF)
	g.WithTag("domains").ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", "/domains/{domain}/check", "check-domain",
		"Check a domain's MX records and where its mail is delivered", h.checkDomain)
}

func (h *CheckHandler) getSPF(ctx context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.SPF], error) {
	addrs, missing, unbound, err := h.Addresses.OutboundSources(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	out := h.AnalyzeSPF(ctx, in.Domain, addrs)
	out.Missing = append(append(out.Missing, missing...), unbound...)
	return endpoint.Respond(out), nil
}

// AnalyzeSPF checks whether a domain's SPF record is valid and authorizes the source IPs addrs, and suggests
// records that do. The suggestions are empty if DNS could not be read.
func (h *CheckHandler) AnalyzeSPF(ctx context.Context, domain mail.Domain, addrs []netip.Addr) wire.SPF {
	published := dnsrecords.ReadSPF(ctx, h.Host.DNS, string(domain))
	out := wire.SPF{Domain: domain, Verdict: wire.OK, Records: append([]string{}, dnsrecords.Printable(published.Records)...), Problems: append([]string{}, published.Problems...), Unknown: published.LookupError,
		Lookups: published.Lookups, Voids: published.VoidLookups, Terms: []wire.SPFTerm{}, Sources: []wire.SPFAddress{}, Missing: []string{}}
	for _, t := range published.Terms {
		out.Terms = append(out.Terms, wire.SPFTerm(t))
	}
	results := dnsrecords.EvaluateSPF(ctx, h.Host.DNS, domain, addrs)
	for _, v := range results {
		out.Sources = append(out.Sources, wire.SPFAddress{Address: v.Addr.String(), Result: string(v.Result)})
	}
	unauthorized, conclusive := dnsrecords.Unauthorized(results)
	if len(published.Problems) > 0 { // an invalid record authorizes no address, even if it lists it
		unauthorized = addrs
	}
	if out.Unknown == "" && !conclusive {
		out.Unknown = fmt.Sprintf("a DNS lookup for the SPF record of %s failed", domain)
	}
	if out.Unknown != "" {
		none := wire.TXTRecord{Name: string(domain), Pieces: []string{}}
		out.Verdict, out.Strict, out.Loose, out.Advised = wire.Warn, none, none, none
		return out
	}
	_, configured := h.Relay.SPF()
	include := published.UsableInclude(ctx, h.Host.DNS, string(configured))
	strict, loose := published.Candidates(unauthorized, include)
	out.Strict, out.Loose = txtToWire(dnsrecords.Record{Name: string(domain), Text: strict}), txtToWire(dnsrecords.Record{Name: string(domain), Text: loose})
	out.Advised = txtToWire(dnsrecords.Record{Name: string(domain), Text: published.Recommended(unauthorized, include)})
	if len(published.Problems) > 0 || len(unauthorized) > 0 {
		out.Verdict = wire.Bad
	}
	return out
}

func txtToWire(r dnsrecords.Record) wire.TXTRecord {
	return wire.TXTRecord{Name: r.Name, Text: r.Text, Pieces: dnsrecords.SplitTXT(r.Text), Zone: r.ZoneEntry()}
}

// checkSPF checks that a domain's SPF record authorizes this server. ok is false if the check does not apply: SPF
// is not monitored, the account has no sending server, or the source IPs are unknown.
func (h *CheckHandler) checkSPF(ctx context.Context, acct *directory.Account, d *directory.Domain) (f finding.Finding, ok bool) {
	if monitored, _ := h.Relay.SPF(); !monitored || !h.sendsMail(acct.Login) {
		return f, false
	}
	addrs, _, _, err := h.Addresses.OutboundSources(ctx)
	if err != nil || len(addrs) == 0 { // the outbound source IPs are unknown
		return f, false
	}
	spf := h.AnalyzeSPF(ctx, d.Name, addrs)
	missing := finding.Warn("spf/missing", "domain", d.Name)
	switch {
	case spf.Verdict == wire.OK:
		return finding.OK("spf/ok", "domain", d.Name), true
	case spf.Unknown != "":
		return missing.Case("faulty", "problem", spf.Unknown), true
	case len(spf.Problems) > 0:
		return missing.Case("faulty", "problem", spf.Problems[0]), true
	}
	return missing, true
}

// sendsMail reports whether an account has a server or a relay network for outbound mail.
func (h *CheckHandler) sendsMail(login mail.Login) bool {
	acct, err := h.Node.Directory().Account(login)
	if acct != nil && len(acct.RelayNetworks) > 0 {
		return true
	}
	for range h.Node.Relay().Servers(login, &err) {
		return true
	}
	return false
}
