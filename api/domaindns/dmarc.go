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
	out := wire.DMARCCheck{Name: found.Name, Verdict: string(found.Verdict), Why: dmarcTexts[found.Verdict], Policy: found.Policy,
		Found: append([]string{}, dnsrecords.Printable(shown)...)}
	if record, ok := found.Suggested(); ok {
		out.Suggested = new(txtToWire(record))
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

// dmarcTexts explains each verdict to staff. The setup instructions and the customer portal have their own texts.
var dmarcTexts = map[dnsrecords.DMARCVerdict]string{
	dnsrecords.DMARCInherited: "the parent domain's record applies",
	dnsrecords.DMARCMissing:   "there is no DMARC record; Gmail, Yahoo and Microsoft require one of bulk senders",
	dnsrecords.DMARCMultiple:  "there are several DMARC records, so receivers ignore them all; keep only one",
	dnsrecords.DMARCInvalid:   `the record is invalid; it must start with "v=DMARC1;", and p=, sp= and np= must be none, quarantine or reject`,
	dnsrecords.DMARCDangling:  "the name is a CNAME whose target has no DMARC record; publish the record there, or correct the CNAME",
	dnsrecords.DMARCUnknown:   "the DNS lookup was inconclusive; try again later",
}
