package host

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/miekg/dns"
)

var _ DNSKeys = (*resolver)(nil)

// TLSA implements DNSKeys.
func (r *resolver) TLSA(ctx context.Context, name string) ([]TLSA, bool, error) {
	f, err := r.ask(ctx, name, dns.TypeTLSA)
	if err != nil {
		return nil, false, err
	}
	var out []TLSA
	for _, rr := range f.records {
		t := rr.(*dns.TLSA)
		data, err := hex.DecodeString(t.Certificate)
		if err != nil {
			return nil, false, failed(name, fmt.Errorf("the name server returned a malformed TLSA record: %w", err))
		}
		out = append(out, TLSA{Usage: t.Usage, Selector: t.Selector, Matching: t.MatchingType, Data: data})
	}
	return out, f.signed, nil
}

// Alias implements DNSKeys. The question for the addresses was asked before, so the resolver on this
// machine has the answer; only for an alias it needs another one.
func (r *resolver) Alias(ctx context.Context, name string) (string, bool, error) {
	f, err := r.ask(ctx, name, dns.TypeA)
	if err != nil && (!IsNotFound(err) || f.name == "") {
		return "", false, err
	}
	target := strings.ToLower(strings.TrimSuffix(f.name, "."))
	if own, _ := absolute(name); strings.EqualFold(target+".", own) {
		return target, false, nil
	}
	first, err := r.ask(ctx, name, dns.TypeCNAME)
	if err != nil && !IsNotFound(err) {
		return "", false, err
	}
	return target, first.signed, nil
}
