package api

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerSPF(a huma.API) {
	register(a, forAccount(ofDomain, call("GET", "/domains/{domain}/spf", "relay", "get-spf", "Get a domain's SPF record, its DNS lookup count and the recommended record", ScopeRead)), s.getSPF)
}

func (s *Server) getSPF(ctx context.Context, in *DomainPath) (*body[wire.SPF], error) {
	domain, err := domainNameOf(in.Domain)
	if err != nil {
		return nil, err
	}
	addrs, missing, open, err := s.WorldSources(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.config().ProbeTimeout)
	defer cancel()
	out := s.spfOf(ctx, domain, addrs)
	out.Missing = append(append(out.Missing, missing...), open...)
	return &body[wire.SPF]{out}, nil
}

// spfOf looks at the record of a domain, whose mail leaves from these addresses.
func (s *Server) spfOf(ctx context.Context, domain mail.Domain, addrs []netip.Addr) wire.SPF {
	live := dnsrecords.ReadSPF(ctx, s.deps.Host.DNS, string(domain))
	out := wire.SPF{Domain: domain, Verdict: wire.OK, Records: append([]string{}, live.Records...), Problems: append([]string{}, live.Problems...), Unknown: live.Unknown,
		Lookups: live.Lookups, Voids: live.Voids, Terms: []wire.SPFTerm{}, Sources: []wire.SPFAddress{}, Missing: []string{}}
	for _, t := range live.Terms {
		out.Terms = append(out.Terms, wire.SPFTerm(t))
	}
	judged := dnsrecords.Allows(ctx, s.deps.Host.DNS, domain, addrs)
	for _, v := range judged {
		out.Sources = append(out.Sources, wire.SPFAddress{Address: v.Addr.String(), Result: string(v.Result)})
	}
	outside, sure := dnsrecords.Missing(judged)
	if len(live.Problems) > 0 { // nobody passes, whatever it names
		outside = addrs
	}
	_, include := s.deps.Relay.SPF()
	strict, loose := live.Wanted(outside, string(include))
	out.Strict, out.Loose = txtOut(dnsrecords.Record{Name: string(domain), Text: strict}), txtOut(dnsrecords.Record{Name: string(domain), Text: loose})
	out.Advised = txtOut(dnsrecords.Record{Name: string(domain), Text: live.Advised(outside, string(include))})
	switch {
	case live.Unknown != "" || !sure:
		out.Verdict = wire.Warn
	case len(live.Problems) > 0 || len(outside) > 0:
		out.Verdict = wire.Bad
	}
	return out
}

func txtOut(r dnsrecords.Record) wire.TXTRecord {
	return wire.TXTRecord{Name: r.Name, Text: r.Text, Pieces: dnsrecords.Pieces(r.Text), Zone: r.Zone()}
}

// checkSPF says whether a domain of a customer who sends by this server has a record that lets it.
func (s *Server) checkSPF(ctx context.Context, acct *directory.Account, d *directory.Domain) (c wire.Check, ok bool) {
	if watched, _ := s.deps.Relay.SPF(); !watched || !s.sendsMail(acct.Login) {
		return c, false
	}
	addrs, _, _, err := s.WorldSources(ctx)
	if err != nil || len(addrs) == 0 { // nobody can say from where his mail leaves
		return c, false
	}
	spf := s.spfOf(ctx, d.Name, addrs)
	c = wire.Check{Name: "spf", Verdict: spf.Verdict, Found: fmt.Sprintf("the SPF record of %s authorizes this server", d.Name)}
	switch {
	case spf.Verdict == wire.OK:
		return c, true
	case spf.Unknown != "":
		c.Found = spf.Unknown
	case len(spf.Problems) > 0:
		c.Found = spf.Problems[0]
	default:
		c.Found = fmt.Sprintf("the SPF record of %s does not authorize this server, so receivers may reject the domain's mail", d.Name)
	}
	c.Verdict, c.Advice = wire.Warn, fmt.Sprintf("for details: bsmtpd spf check %s", d.Name)
	return c, true
}

// sendsMail reports whether a customer has a server that sends to the world.
func (s *Server) sendsMail(login mail.Login) bool {
	var err error
	for range s.deps.Node.Relay().Servers(login, &err) {
		return true
	}
	return false
}

// sends is about the mail that the customer sends by this server: the worst of his domains' records.
func (e *explaining) sends() (worst wire.Check, ok bool) {
	for _, d := range e.out.Domains {
		for _, c := range d.Checks {
			if c.Name == "spf" && (!ok || wire.Worse(worst.Verdict, c.Verdict) != worst.Verdict) {
				worst, ok = c, true
			}
		}
	}
	return worst, ok
}
