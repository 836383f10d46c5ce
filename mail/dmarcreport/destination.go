package dmarcreport

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/reportmail"
)

const (
	maxDestinations = 4    // per report; RFC 7489 section 6.2 requires at least 2
	maxRUABytes     = 2048 // URIs that end beyond this offset in a rua tag are ignored
	lookupTimeout   = 10 * time.Second
)

// destination is an address in a rua tag, with the progress of one report to it.
type destination struct {
	Address  mail.Address `json:"address"`
	MaxBytes int64        `json:"max_bytes,omitempty"` // the largest report that it accepts; 0 if there is no limit
	State    string       `json:"state"`               // as in wire.DMARCDestination
	Reason   string       `json:"reason,omitempty"`
	QueueID  mail.ID      `json:"queue_id,omitempty"`
}

// parseDestinations returns the first usable addresses in the value of a rua tag (RFC 7489 section 6.2). It skips
// malformed URIs and those with another scheme than mailto.
func parseDestinations(rua string) (out []destination) {
	if len(rua) > maxRUABytes {
		rua = rua[:max(0, strings.LastIndexByte(rua[:maxRUABytes], ','))]
	}
	for uri := range strings.SplitSeq(rua, ",") {
		uri, limit, hasLimit := strings.Cut(strings.TrimSpace(uri), "!")
		to, err := reportmail.ParseMailto(uri)
		if err != nil || !isPlainAddress(to) || slices.ContainsFunc(out, func(d destination) bool { return d.Address == to }) {
			continue
		}
		d := destination{Address: mail.Address(strings.Clone(string(to))), State: wire.DMARCPending}
		if hasLimit {
			if d.MaxBytes = parseSizeLimit(limit); d.MaxBytes == 0 {
				continue
			}
		}
		if out = append(out, d); len(out) == maxDestinations {
			break
		}
	}
	return out
}

// isPlainAddress reports whether a is an ASCII address in a DNS domain. It excludes local parts with which a
// smarthost might route a report to another domain than the verified one.
func isPlainAddress(a mail.Address) bool {
	domain := string(a.Domain())
	return strings.Contains(domain, ".") && !strings.HasPrefix(domain, "[") && !a.NeedsUTF8() && !strings.ContainsAny(a.Local(), `@%!"`)
}

// parseSizeLimit returns the bytes of a size such as "10m", or 0 if it is invalid.
func parseSizeLimit(s string) int64 {
	shift := 0
	if s != "" {
		if i := strings.IndexByte("kmgtKMGT", s[len(s)-1]); i >= 0 {
			s, shift = s[:len(s)-1], 10*(i%4+1)
		}
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return 0
	}
	return int64(min(n, math.MaxInt64>>shift) << shift)
}

// verifyDestination checks that a destination outside the policy domain's organization has agreed to receive its
// reports (RFC 7489 section 7.1). It returns the destination to use, which the agreement may override. An error of
// kind mail.NotFound is permanent.
func verifyDestination(ctx context.Context, dns host.DNS, policyDomain mail.Domain, d destination) (destination, error) {
	receiver := d.Address.Domain()
	if orgDomain(receiver) == orgDomain(policyDomain) {
		return d, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	name := string(policyDomain) + "._report._dmarc." + string(receiver)
	texts, err := dns.TXT(ctx, name)
	if err != nil && !host.IsNotFound(err) {
		return d, fmt.Errorf("DNS lookup for %s failed: %v", name, host.SimplifyError(err))
	}
	authorized := false
	var overrides []destination
	for _, text := range texts {
		if record, ok := msgauth.ParseDMARCRecord(text); ok {
			authorized, overrides = true, append(overrides, parseDestinations(record.RUA)...)
		}
	}
	switch {
	case !authorized:
		return d, mail.Fail(mail.NotFound, "not authorized: there is no DMARC record at "+name)
	case slices.ContainsFunc(overrides, func(o destination) bool { return o.Address.Domain() != receiver }):
		return d, mail.Fail(mail.NotFound, "not authorized: the record at "+name+" redirects reports to another domain")
	case len(overrides) > 0:
		return overrides[0], nil
	}
	return d, nil
}
