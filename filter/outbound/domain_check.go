package outbound

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// The results of lookupDomainStatus.
const (
	domainOK       = ""
	domainNotFound = "does not exist"
	domainNoServer = "has no mail server"
	domainNullMX   = "takes no mail" // null MX
)

// checkRcptDomain refuses recipients whose domain cannot receive mail, so that the sender learns of a typo
// immediately rather than days later. A nonexistent domain is only deferred, because that may be a DNS fault.
func (tx *transaction) checkRcptDomain(ctx context.Context, to mail.Address) error {
	domain := to.Domain()
	if strings.HasPrefix(string(domain), "[") {
		return reject("relay", 554, mail.Status{5, 1, 2}, fmt.Sprintf("<%s>: address literals are not allowed in outbound mail; use a domain name", to), "")
	}
	status, known := tx.checker.domainStatus(ctx, domain)
	if !known || status == domainOK {
		return nil
	}
	switch d, err := tx.checker.deps.Directory.Lookup(to); {
	case err != nil || d.Kind != directory.Unknown: // the customer's own forward
		return err
	case status == domainNullMX: // RFC 7505 section 4.1
		return reject("null_mx", 556, mail.Status{5, 1, 10}, fmt.Sprintf("<%s>: domain %s does not accept mail (null MX)", to, domain), "")
	}
	return reject("no_domain", 450, mail.Status{4, 1, 2}, fmt.Sprintf("<%s>: domain %s %s according to DNS; check the spelling", to, domain, status), "")
}

// checkSenderDomain sets tx.unroutableSender if the sender's domain does not exist. Web servers and document
// scanners often use internal host names. Receivers reject such senders, and the bounce could not be delivered.
func (tx *transaction) checkSenderDomain(ctx context.Context) error {
	from := tx.env.From
	domain := from.Domain()
	if from.IsNull() || strings.EqualFold(string(domain), tx.checker.deps.Hostname) {
		return nil
	}
	if d, err := tx.checker.deps.Directory.Lookup(from); err != nil || d.Kind != directory.Unknown {
		return err
	}
	status, known := domainNotFound, true
	if !strings.HasPrefix(string(domain), "[") {
		status, known = tx.checker.domainStatus(ctx, domain)
	}
	// A send-only domain without a mail server is deliberate, and its SPF record authenticates it.
	tx.unroutableSender = known && status == domainNotFound
	return nil
}

// domainStatus is a cached lookupDomainStatus. known is false if DNS gave no answer in time.
func (c *Checker) domainStatus(ctx context.Context, domain mail.Domain) (status string, known bool) {
	return c.dns.lookup(ctx, "mx "+string(domain), func(ctx context.Context) (string, time.Duration) {
		return lookupDomainStatus(ctx, c.deps.Host.DNS, string(domain))
	})
}

// lookupDomainStatus checks whether a domain has a mail server (RFC 5321 section 5.1). It returns the result and
// its TTL for dnsCache.
func lookupDomainStatus(ctx context.Context, dns host.DNS, domain string) (string, time.Duration) {
	records, _, err := dns.MX(ctx, domain)
	switch {
	case err == nil && len(records) == 1 && strings.Trim(records[0].Host, ".") == "":
		return domainNullMX, negativeTTL
	case err == nil && len(records) > 0:
		return domainOK, positiveTTL
	case err != nil && !host.IsNotFound(err):
		return "", 0
	}
	addrs, _, err := dns.Addrs(ctx, domain)
	switch {
	case err == nil && len(addrs) > 0:
		return domainOK, positiveTTL
	case err != nil && !host.IsNotFound(err):
		return "", 0
	case errors.Is(err, host.ErrNoName):
		return domainNotFound, negativeTTL
	}
	return domainNoServer, negativeTTL
}
