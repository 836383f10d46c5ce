package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// Timing of the check of the provider's own DNS records.
const (
	dnsCheckInterval = 30 * time.Second // minimum age of a result before a request repeats the check
	dnsCheckTimeout  = 20 * time.Second
	dnsCheckWait     = time.Second // how long after the start of a check requests wait for it
)

// backgroundCheck runs a slow check on demand, and returns the previous result while it is running.
type backgroundCheck struct {
	run func(context.Context) []wire.Finding

	mu       sync.Mutex // guards the fields below
	closed   bool
	findings []wire.Finding // nil before the first result
	started  time.Time
	done     chan struct{} // closed when the latest run has ended; nil before the first
	cancel   context.CancelFunc
}

// get returns the latest findings, or nil if there are none yet. It blocks for at most dnsCheckWait.
func (b *backgroundCheck) get() []wire.Finding {
	b.mu.Lock()
	if !b.closed && (b.done == nil || isClosed(b.done) && time.Since(b.started) >= dnsCheckInterval) {
		b.start()
	}
	done, wait := b.done, dnsCheckWait-time.Since(b.started)
	b.mu.Unlock()
	if wait > 0 {
		select {
		case <-done:
		case <-time.After(wait):
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.findings
}

// start begins a run. The caller holds b.mu.
func (b *backgroundCheck) start() {
	ctx, cancel := context.WithTimeout(context.Background(), dnsCheckTimeout)
	done := make(chan struct{})
	b.started, b.done, b.cancel = time.Now(), done, cancel
	go func() {
		defer close(done)
		defer cancel()
		findings := b.run(ctx)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.findings = findings
	}()
}

// close cancels a running check and waits for it.
func (b *backgroundCheck) close() {
	b.mu.Lock()
	b.closed = true
	done, cancel := b.done, b.cancel
	b.mu.Unlock()
	if done != nil {
		cancel()
		<-done
	}
}

// checkProviderDNS reports the state of the provider's own DNS records.
func (c *healthChecker) checkProviderDNS(s Setup) {
	if !s.Public || !s.CheckDNS {
		return
	}
	findings := c.h.dnsCheck.get()
	if findings == nil {
		c.report(wire.TopicProviderDNS, "DNS records", wire.Warn, "", "The DNS records of this server are still being checked", "DNS is responding slowly.", "Check again in half a minute.")
	}
	c.findings = append(c.findings, findings...)
}

// verifyProviderDNS looks up the provider's records. It returns at least one finding.
func (h *OverviewHandler) verifyProviderDNS(ctx context.Context) []wire.Finding {
	var c healthChecker
	hostname := strings.ToLower(strings.TrimSuffix(h.Addresses.Hostname, "."))
	if !strings.Contains(hostname, ".") {
		c.report(wire.TopicProviderDNS, "DNS records", wire.Warn, "", fmt.Sprintf("The host name %q is not fully qualified", hostname), "Many servers reject mail from such a host.", "Set node.hostname to the server's name in DNS.")
		return c.findings
	}
	setup := h.Setup()
	check := dnsrecords.ProviderCheck{DNS: host.WithoutHostsFile(h.DNS), Smarthost: setup.Smarthost, Hostname: hostname, Addrs: setup.Addrs,
		Domains: h.Node.Directory().ProviderDomains, MXHosts: h.Addresses.MXHosts(), Postmaster: setup.Postmaster}
	sources, _, _, _ := h.Addresses.OutboundSources(ctx) // after an error, the addresses of the host name are checked
	for _, a := range sources {
		if dnsrecords.IsPublicAddress(a) {
			check.Sources = append(check.Sources, a)
		}
	}
	var err error
	switch check.DKIM, err = providerDKIMRecords(h.Node.Relay()); {
	case err != nil:
		c.report(wire.TopicProviderDNS, "DKIM records", wire.Warn, "", "The provider's DKIM keys cannot be read", err.Error(), "")
	case len(check.DKIM) == 0 && len(check.Domains) > 0:
		c.report(wire.TopicProviderDNS, "DKIM records", wire.Warn, "", "The provider has no DKIM key", "Large receivers distrust unsigned mail.", "To create one: bsmtpd dkim add "+string(check.Domains[0]))
	}
	c.reportDNSResults(check.Run(ctx))
	return c.findings
}

// providerDKIMRecords returns the records of the provider's active and pending DKIM keys.
func providerDKIMRecords(state relay.Reader) (out []dnsrecords.Record, err error) {
	for d := range state.DKIMs("", &err) {
		for i := range d.Keys {
			if d.Keys[i].RetainUntil != 0 {
				continue
			}
			records, err := dnsrecords.DKIMRecords(d.Domain, &d.Keys[i])
			if err != nil {
				return nil, err
			}
			out = append(out, records...)
		}
	}
	return out, err
}

// reportDNSResults reports one finding for each kind of record, and one for all failed lookups. They name every
// record, because only the configuration adds to their number.
func (c *healthChecker) reportDNSResults(results []dnsrecords.ProviderResult) {
	var kinds []dnsrecords.Kind
	for _, r := range results {
		kinds = appendNew(kinds, r.Kind)
	}
	var failures []string
	for _, kind := range kinds {
		var problems, remedies []string
		complete := true
		for _, r := range results {
			switch {
			case r.Kind != kind, r.State == dnsrecords.Correct:
			case r.State == dnsrecords.Unknown:
				failures, complete = appendNew(failures, r.Reason), false
			default:
				problems, remedies = appendNew(problems, r.Reason), appendNew(remedies, dnsRemedy(r.ProviderRecord))
			}
		}
		switch name := string(kind) + " records"; {
		case len(problems) > 0:
			c.report(wire.TopicProviderDNS, name, wire.Warn, "", fmt.Sprintf("The provider's %s are missing or incorrect", name), strings.Join(problems, "; "), strings.Join(remedies, "; "))
		case complete:
			c.reportOK(name)
		}
	}
	if len(failures) > 0 {
		c.report(wire.TopicProviderDNS, "DNS records", wire.Warn, "", "Some of the provider's DNS records could not be checked", strings.Join(failures, "; "), "Check this server's resolver and the domain's name servers.")
	}
}

// dnsRemedy returns the advice for a missing or incorrect record.
func dnsRemedy(r dnsrecords.ProviderRecord) string {
	switch {
	case r.Kind == dnsrecords.KindDKIM: // too long to copy from wrapped text
		_, domain, _ := strings.Cut(r.Name, "._domainkey.")
		return "To see the record: bsmtpd dkim show " + domain
	case r.Kind == dnsrecords.KindDMARC && r.Value == "":
		return "Correct " + r.Name + ", and keep its policy"
	case r.Kind == dnsrecords.KindPTR:
		return "Ask the owner of the IP address to publish: " + strings.TrimSpace(r.ZoneEntry())
	case r.Value == dnsrecords.UnknownAddress:
		return fmt.Sprintf("Publish an A record for %s with the server's public IP address", r.Name)
	}
	return "Publish: " + strings.Join(strings.Fields(r.ZoneEntry()), " ")
}

func appendNew[T comparable](list []T, item T) []T {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}
