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

// mxSnippet returns MX records, in zone file format, that point the domains to hosts.
func mxSnippet(domains []directory.Domain, hosts []string) wire.Snippet {
	var b strings.Builder
	for _, d := range domains {
		for _, mx := range dnsrecords.RecommendedMX(hosts, d.BackupMX, nil) {
			fmt.Fprintf(&b, "%s. 3600 IN MX %d %s.\n", d.Name, mx.Pref, mx.Host)
		}
	}
	return wire.Snippet{For: "dns", Text: b.String()}
}

// sizeSnippets returns configuration that lets a server accept messages of maxSize bytes, plus 10% for headers
// added in transit. The Postfix snippet also removes the mailbox size limits, because Postfix delivers nothing if
// they are below the message size limit.
func sizeSnippets(maxSize int64) []wire.Snippet {
	maxSize += maxSize / 10
	mb := (maxSize + 1e6 - 1) / 1e6
	return []wire.Snippet{
		{For: "postfix", Text: fmt.Sprintf("# /etc/postfix/main.cf\nmessage_size_limit = %d\nmailbox_size_limit = 0\nvirtual_mailbox_limit = 0\n", maxSize)},
		{For: "exim", Text: fmt.Sprintf("# in the main section, before the first \"begin\"\nmessage_size_limit = %d\n", maxSize)},
		{For: "exchange", Text: fmt.Sprintf("# Exchange Management Shell\nSet-TransportConfig -MaxReceiveSize %dMB\nGet-ReceiveConnector | Set-ReceiveConnector -MaxMessageSize %dMB\n", mb, mb)},
		{For: "microsoft365", Text: fmt.Sprintf("# Exchange Online PowerShell\nGet-Mailbox -ResultSize Unlimited | Set-Mailbox -MaxReceiveSize %dMB\n", mb)},
		{For: "qmail", Text: fmt.Sprintf("echo %d > /var/qmail/control/databytes\n", maxSize)},
		{For: "plesk", Text: fmt.Sprintf("# Tools & Settings > Mail Server Settings > Maximum message size, in kilobytes\n%d\n", (maxSize+1023)/1024)},
	}
}

// missingSendingRecords returns the DNS records that the domains still need for outbound mail: a corrected SPF
// record and the records of pending DKIM keys. The SPF record is omitted if its lookup fails.
func (h *AdviceHandler) missingSendingRecords(ctx context.Context, domains []directory.Domain) (out []wire.Snippet) {
	addrs, _, _, err := h.Addresses.OutboundSources(ctx)
	if err != nil || len(addrs) == 0 {
		return nil // the outbound source IPs are unknown
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	entries := make([]string, len(domains))
	var wg sync.WaitGroup
	for i := range entries {
		d := &domains[i]
		if i >= maxCheckedDomains {
			entries[i] = fmt.Sprintf("; %s: SPF not checked; see the domain's page in the portal\n", d.Name) + h.unpublishedKeys(d.Login, d.Name)
			continue
		}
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

// unpublishedKeys returns the zone file entries for a domain's DKIM keys that are not active yet.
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
