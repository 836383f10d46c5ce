package dnsrecords

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// ProviderResult is the result of comparing one of the provider's expected records with DNS.
type ProviderResult struct {
	// The record to publish. For SPF, it keeps the mechanisms that are already published. Its Value is empty if a DMARC
	// record needs repair.
	ProviderRecord
	State  State
	Reason string // explains any state other than Correct
}

// ProviderCheck verifies a provider's published records. It accepts any record that serves the same purpose as the
// expected one, such as a stricter DMARC policy.
type ProviderCheck struct {
	Provider
	DNS       host.DNS
	Sources   []netip.Addr // public source addresses of all nodes; empty means the addresses of Hostname
	Smarthost bool         // outbound mail leaves from another server, so PTR and SPF need not cover these addresses
}

// maxParallelChecks limits the records that Run verifies at a time.
const maxParallelChecks = 8

// Run returns a result for each record of Provider.Records, and for the addresses and PTR records of the other MX
// hosts. Addresses that are not given in Provider.Addrs are taken from DNS.
func (c ProviderCheck) Run(ctx context.Context) []ProviderResult {
	out, addrs := c.checkHost(ctx, c.Hostname, c.Addrs)
	for _, name := range c.mxHosts() {
		if !strings.EqualFold(name, c.Hostname) {
			results, _ := c.checkHost(ctx, name, nil)
			out = append(out, results...)
		}
	}
	c.Addrs = addrs
	records := slices.DeleteFunc(c.Records(), func(r ProviderRecord) bool { return r.Kind == KindAddress || r.Kind == KindPTR })
	results := make([]ProviderResult, len(records))
	slots := make(chan struct{}, maxParallelChecks)
	var wg sync.WaitGroup
	for i, r := range records {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			results[i] = c.checkRecord(ctx, r)
		})
	}
	wg.Wait()
	return append(out, results...)
}

// IsPublicAddress reports whether other mail servers can see an address, which rules out loopback and private ones.
func IsPublicAddress(a netip.Addr) bool { return a.IsGlobalUnicast() && !a.IsPrivate() }

func (r ProviderRecord) result(s State, format string, args ...any) ProviderResult {
	return ProviderResult{r, s, fmt.Sprintf(format, args...)}
}

func (r ProviderRecord) lookupFailed(err error) ProviderResult {
	return r.result(Unknown, "DNS lookup for %s failed: %v", r.Name, err)
}

// maxHostAddresses is the maximum number of a host's addresses whose PTR records are checked.
const maxHostAddresses = 8

// checkHost verifies a host's address and PTR records, and returns its addresses. want is empty if they are unknown.
func (c ProviderCheck) checkHost(ctx context.Context, name string, want []netip.Addr) (out []ProviderResult, addrs []netip.Addr) {
	published, _, err := c.DNS.Addrs(ctx, name)
	for _, a := range published {
		if a = a.Unmap(); IsPublicAddress(a) && len(addrs) < maxHostAddresses {
			addrs = append(addrs, a)
		}
	}
	if len(want) == 0 {
		want = addrs
	}
	nextPTR := 0 // Records returns one PTR record for each address, in order
	for _, r := range (Provider{Hostname: name, Addrs: want}).Records() {
		switch {
		case r.Kind == KindPTR && len(want) > 0 && !c.Smarthost:
			out = append(out, c.checkPTR(ctx, r, want[nextPTR], name))
			nextPTR++
		case r.Kind != KindAddress:
		case err != nil && !host.IsNotFound(err):
			out = append(out, r.lookupFailed(err))
		case len(published) == 0:
			out = append(out, r.result(Absent, "%s has no A or AAAA record", name))
		case !slices.ContainsFunc(published, func(a netip.Addr) bool { return a.Unmap().String() == r.Value }):
			out = append(out, r.result(Incorrect, "%s resolves to %s, which is not the server's public address", name, published[0]))
		default:
			out = append(out, r.result(Correct, ""))
		}
	}
	return out, want
}

// checkPTR verifies the reverse DNS of a host's address. Another MX host may be a load balancer or an alias, so any
// name is accepted for it.
func (c ProviderCheck) checkPTR(ctx context.Context, r ProviderRecord, a netip.Addr, hostname string) ProviderResult {
	names, err := c.DNS.PTR(ctx, a)
	switch {
	case err != nil && !host.IsNotFound(err):
		return r.lookupFailed(err)
	case len(names) == 0:
		return r.result(Absent, "%s (%s) has no PTR record", a, hostname)
	case hostname == c.Hostname && !containsName(names, hostname):
		return r.result(Incorrect, "the PTR record of %s is %s, not %s", a, strings.TrimSuffix(names[0], "."), hostname)
	}
	return r.result(Correct, "")
}

// containsName reports whether a list has a domain name, ignoring case and trailing dots.
func containsName(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool {
		return strings.EqualFold(strings.TrimSuffix(n, "."), strings.TrimSuffix(name, "."))
	})
}

func (c ProviderCheck) checkRecord(ctx context.Context, r ProviderRecord) ProviderResult {
	switch r.Kind {
	case KindMX:
		return c.checkMX(ctx, r)
	case KindSPF:
		return c.checkSPF(ctx, r)
	case KindDKIM:
		state, reason := Record{r.Name, r.Value}.Verify(ctx, c.DNS)
		return ProviderResult{r, state, reason}
	case KindDMARC:
		return c.checkDMARC(ctx, r)
	}
	return c.checkPolicy(ctx, r, "rua")
}

func (c ProviderCheck) checkMX(ctx context.Context, r ProviderRecord) ProviderResult {
	_, target, _ := strings.Cut(strings.TrimSuffix(r.Value, "."), " ")
	published, _, err := c.DNS.MX(ctx, r.Name)
	var hosts []string
	for _, mx := range published {
		hosts = append(hosts, mx.Host)
	}
	switch {
	case err != nil && !host.IsNotFound(err):
		return r.lookupFailed(err)
	case containsName(hosts, target), len(hosts) == 0 && strings.EqualFold(r.Name, target): // implicit MX (RFC 5321 section 5.1)
		return r.result(Correct, "")
	case len(hosts) == 0:
		return r.result(Absent, "%s has no MX record", r.Name)
	}
	return r.result(Incorrect, "no MX record of %s points to %s", r.Name, target)
}

func (c ProviderCheck) checkSPF(ctx context.Context, r ProviderRecord) ProviderResult {
	sources, hasOwnSources := c.Addrs, len(c.Sources) > 0 && slices.Contains(c.Domains, mail.Domain(r.Name))
	switch {
	case c.Smarthost:
		sources, hasOwnSources = nil, false
	case hasOwnSources:
		sources = c.Sources
	}
	published := ReadSPF(ctx, c.DNS, r.Name)
	missing, conclusive := Unauthorized(EvaluateSPF(ctx, c.DNS, mail.Domain(r.Name), sources))
	if len(published.Problems) > 0 {
		missing = sources
	}
	if len(published.Records) > 0 || hasOwnSources {
		r.Value = published.Recommended(missing, "")
	}
	switch {
	case published.LookupError != "":
		return r.result(Unknown, "%s", published.LookupError)
	case !conclusive:
		return r.result(Unknown, "a DNS lookup for the SPF record of %s failed", r.Name)
	case len(published.Records) == 0:
		return r.result(Absent, "%s", published.Problems[0])
	case len(published.Problems) > 0:
		return r.result(Incorrect, "%s", published.Problems[0])
	case len(missing) > 0:
		return r.result(Incorrect, "the SPF record of %s does not authorize %s", r.Name, missing[0])
	}
	return r.result(Correct, "")
}

// checkDMARC verifies that a valid DMARC record applies to a domain. It may be that of a parent domain.
func (c ProviderCheck) checkDMARC(ctx context.Context, r ProviderRecord) ProviderResult {
	found := ReadDMARC(ctx, c.DNS, mail.Domain(strings.TrimPrefix(r.Name, dmarcPrefix)))
	switch found.Verdict {
	case DMARCUnknown:
		return r.lookupFailed(found.Err)
	case DMARCPublished, DMARCInherited:
		return r.result(Correct, "")
	case DMARCMissing:
		return r.result(Absent, "there is no DMARC record at %s", r.Name)
	case DMARCPartial:
		r.Value = found.Suggested
		return r.result(Absent, "%s: %s", r.Name, found.Why())
	}
	r.Name = found.Name
	r.Value = "" // the default record may be weaker than the one that needs repair
	return r.result(Incorrect, "%s: %s", r.Name, found.Why())
}

// checkPolicy verifies that exactly one TXT record has the version tag of r, and that it has the required tag.
func (c ProviderCheck) checkPolicy(ctx context.Context, r ProviderRecord, required string) ProviderResult {
	published, err := c.DNS.TXT(ctx, r.Name)
	if err != nil && !host.IsNotFound(err) {
		return r.lookupFailed(err)
	}
	version := parseTags(r.Value)["v"]
	published = slices.DeleteFunc(slices.Clone(published), func(text string) bool { return parseTags(text)["v"] != version })
	switch {
	case len(published) == 0:
		return r.result(Absent, "there is no %s record at %s", r.Kind, r.Name)
	case len(published) > 1:
		return r.result(Incorrect, "there are %d %s records at %s, so receivers ignore them; keep only one", len(published), r.Kind, r.Name)
	case parseTags(strings.ToLower(published[0]))[required] == "":
		return r.result(Incorrect, "the %s record at %s lacks the tag %s=", r.Kind, r.Name, required)
	}
	return r.result(Correct, "")
}
