package domaindns

import (
	"context"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// maxShownDMARCRecords limits the published records in a response.
const maxShownDMARCRecords = 10

// CheckDMARC looks up the DMARC record that applies to a domain, and advises on it.
func (h *CheckHandler) CheckDMARC(ctx context.Context, domain mail.Domain) wire.DMARCCheck {
	found := h.readDMARC(ctx, domain)
	shown := found.Found[:min(len(found.Found), maxShownDMARCRecords)]
	out := wire.DMARCCheck{Name: found.Name, Verdict: string(found.Verdict), Why: found.Why(), Policy: found.Policy,
		Fault: found.Fault.Cause, Tag: found.Fault.Tag, Parent: found.Parent, Found: append([]string{}, dnsrecords.Printable(shown)...)}
	if found.Suggested != "" {
		out.Suggested = new(txtToWire(dnsrecords.Record{Name: found.Name, Text: found.Suggested}))
	}
	return out
}

// readDMARC prefers the monitor's resolvers, which see public DNS.
func (h *CheckHandler) readDMARC(ctx context.Context, domain mail.Domain) dnsrecords.DMARC {
	if DisabledReason(h.DNS) == "" {
		if found, err := h.DNS.CheckDMARC(ctx, domain); err == nil {
			return found
		}
	}
	return dnsrecords.ReadDMARC(ctx, h.Host.DNS, domain)
}
