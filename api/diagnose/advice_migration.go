package diagnose

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// mxSnippet has the MX records that lead to us, as a file of a zone has them.
func mxSnippet(domains []directory.Domain, hosts []string) wire.Snippet {
	var b strings.Builder
	for _, d := range domains[:min(len(domains), maxShownDomains)] {
		for i, h := range hosts {
			fmt.Fprintf(&b, "%s. 3600 IN MX %d %s.\n", d.Name, 10*(i+1), strings.ToLower(strings.TrimSuffix(h, ".")))
		}
	}
	return wire.Snippet{For: "dns", Text: b.String()}
}

// sizeSnippets let a server take messages of so many bytes. On the way they get some fields, so
// there is a tenth more room. Postfix delivers nothing if a mailbox may be smaller than a message.
func sizeSnippets(maxSize int64) []wire.Snippet {
	maxSize += maxSize / 10
	mb := (maxSize + 1e6 - 1) / 1e6
	return []wire.Snippet{
		{For: "postfix", Text: fmt.Sprintf("# /etc/postfix/main.cf\nmessage_size_limit = %d\nmailbox_size_limit = 0\nvirtual_mailbox_limit = 0\n", maxSize)},
		{For: "exim", Text: fmt.Sprintf("# in the main section, before the first \"begin\"\nmessage_size_limit = %d\n", maxSize)},
		{For: "exchange", Text: fmt.Sprintf("# Exchange Management Shell\nSet-TransportConfig -MaxReceiveSize %dMB\nGet-ReceiveConnector | Set-ReceiveConnector -MaxMessageSize %dMB\n", mb, mb)},
		{For: "microsoft365", Text: fmt.Sprintf("# Exchange Online PowerShell\nGet-Mailbox -ResultSize Unlimited | Set-Mailbox -MaxReceiveSize %dMB\n", mb)},
	}
}

// missingSendingRecords are what the domains lack in DNS so that their mail may leave from here: SPF, and the
// keys that wait for their record. Where DNS does not answer they are left out.
func (h *AdviceHandler) missingSendingRecords(ctx context.Context, domains []directory.Domain) (out []wire.Snippet) {
	addrs, _, _, err := h.Addresses.OutboundSources(ctx)
	if err != nil || len(addrs) == 0 {
		return nil // nobody can say from where his mail leaves
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	entries := make([]string, min(len(domains), maxShownDomains))
	var wg sync.WaitGroup
	for i := range entries {
		d := &domains[i]
		wg.Go(func() {
			if spf := h.DNSChecks.AnalyzeSPF(ctx, d.Name, addrs); spf.Verdict == wire.Bad {
				entries[i] = spf.Advised.Zone
			}
			entries[i] += h.unpublishedKeys(d.Login, d.Name)
		})
	}
	wg.Wait()
	if text := strings.Join(entries, ""); text != "" {
		out = append(out, wire.Snippet{For: "dns", Text: text})
	}
	return out
}

// unpublishedKeys are the records of a domain's DKIM keys that do not sign yet.
func (h *AdviceHandler) unpublishedKeys(login mail.Login, domain mail.Domain) string {
	keys, err := h.Node.Relay().DKIM(login, domain)
	if err != nil || keys == nil {
		return ""
	}
	var b strings.Builder
	for i := range keys.Keys {
		if k := &keys.Keys[i]; k.RetainUntil == 0 && k.ActiveSince == 0 {
			records, _ := dnsrecords.DKIMRecords(domain, k)
			for _, r := range records {
				b.WriteString(r.ZoneEntry())
			}
		}
	}
	return b.String()
}
