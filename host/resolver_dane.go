package host

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/miekg/dns"
)

var _ DANEResolver = (*resolver)(nil)

// TLSA implements DANEResolver.
func (r *resolver) TLSA(ctx context.Context, name string) ([]TLSA, bool, error) {
	res, err := r.lookup(ctx, name, dns.TypeTLSA)
	if err != nil {
		return nil, false, err
	}
	var out []TLSA
	for _, rr := range res.records {
		t := rr.(*dns.TLSA)
		data, err := hex.DecodeString(t.Certificate)
		if err != nil {
			return nil, false, temporaryDNSError(name, fmt.Errorf("the name server returned a malformed TLSA record: %w", err))
		}
		out = append(out, TLSA{Usage: t.Usage, Selector: t.Selector, Matching: t.MatchingType, Data: data})
	}
	return out, res.signed, nil
}

// CNAME implements DANEResolver. It starts with an A query, which the local resolver has cached from the preceding
// address lookup. Only an alias needs a new query.
func (r *resolver) CNAME(ctx context.Context, name string) (string, bool, error) {
	res, err := r.lookup(ctx, name, dns.TypeA)
	if err != nil && (!IsNotFound(err) || res.name == "") {
		return "", false, err
	}
	target := strings.ToLower(strings.TrimSuffix(unescapeName(res.name), "."))
	if fqdn, _ := toFQDN(name); strings.EqualFold(res.name, fqdn) {
		return target, false, nil
	}
	first, err := r.lookup(ctx, name, dns.TypeCNAME)
	if err != nil && !IsNotFound(err) {
		return "", false, err
	}
	return target, first.signed, nil
}
