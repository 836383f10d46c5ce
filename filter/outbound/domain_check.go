package outbound

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
)

// The results of lookupDomainStatus.
const (
	domainOK       = ""
	domainNotFound = "does not exist"
	domainNoServer = "has no mail server"
	domainNullMX   = "takes no mail" // null MX
)

// maxRetryGap is the longest pause between a client's retries that continues the wait for another node's answer.
const maxRetryGap = 5 * time.Hour

// checkRcptDomain refuses recipients whose domain cannot receive mail, so that the sender learns of a typo
// immediately rather than days later. A nonexistent domain is only deferred, because that may be a DNS fault.
func (tx *transaction) checkRcptDomain(ctx context.Context, to mail.Address) error {
	domain := to.Domain()
	if strings.HasPrefix(string(domain), "[") {
		return reject("relay", policy.CauseOther, 554, mail.Status{5, 1, 2},
			fmt.Sprintf("<%s>: address literals are not allowed in outbound mail; use a domain name", to), "")
	}
	status, known := tx.checker.domainStatus(ctx, domain)
	if !known || status == domainOK {
		return nil
	}
	switch d, err := tx.checker.deps.Directory.Lookup(to); {
	case err != nil || d.Kind != directory.Unknown: // the customer's own forward
		return err
	case status == domainNullMX: // RFC 7505 section 4.1
		return reject("null_mx", policy.CauseNoDomain, 556, mail.Status{5, 1, 10},
			fmt.Sprintf("<%s>: domain %s does not accept mail (null MX)", to, domain), "")
	}
	return reject("no_domain", policy.CauseNoDomain, 450, mail.Status{4, 1, 2},
		fmt.Sprintf("<%s>: domain %s %s according to DNS; check the spelling", to, domain, status), "")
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
		return c.lookupDomainStatus(ctx, domain)
	})
}

// lookupDomainStatus checks whether a domain has a mail server, and asks the other nodes if it has none. It returns the
// result and its TTL for dnsCache.
func (c *Checker) lookupDomainStatus(ctx context.Context, domain mail.Domain) (string, time.Duration) {
	status := domaincheck.Lookup(ctx, c.deps.Host.DNS, domain)
	if status == domaincheck.Unknown {
		return "", 0
	}
	if status == domaincheck.Found {
		c.deniedSince.Delete(domain)
		return domainOK, positiveTTL
	}
	verdict := c.deps.Confirmer.Confirm(ctx, domaincheck.Denial{Domain: domain})
	switch {
	case verdict.IsDisputed():
		c.deniedSince.Delete(domain)
		return domainOK, negativeTTL
	case differsInKind(status, verdict), status == domaincheck.NoServer:
		return domainNoServer, negativeTTL
	case status == domaincheck.NotFound && verdict.IsUnanswered():
		return domainNotFound, unconfirmedTTL
	case status == domaincheck.NotFound:
		return domainNotFound, negativeTTL
	case verdict.IsUnanswered() && c.recordUnanswered(domain) < domaincheck.UnconfirmedLimit:
		return domainNoServer, unconfirmedTTL
	}
	return domainNullMX, negativeTTL
}

// differsInKind reports whether the nodes that have answered deny a domain only in other ways than this one.
func differsInKind(own domaincheck.Status, v domaincheck.Verdict) bool {
	return len(v.Denials) > 0 && !slices.Contains(v.Denials, own)
}

// recordUnanswered records that no other node has confirmed a domain's null MX, and returns how long that has lasted.
// There is no queued message to store the time with, so a restart begins the wait again.
func (c *Checker) recordUnanswered(domain mail.Domain) time.Duration {
	since, ok := c.deniedSince.Get(domain)
	if !ok {
		since = time.Now()
	}
	c.deniedSince.PutFor(domain, since, maxRetryGap)
	return time.Since(since)
}

// isDeniedOnlyHere reports whether this node's resolver denies a domain, and no other node agrees.
func (c *Checker) isDeniedOnlyHere(ctx context.Context, domain mail.Domain) bool {
	status := domaincheck.Lookup(ctx, c.deps.Host.DNS, domain)
	if !status.IsDenial() {
		return false
	}
	verdict := c.deps.Confirmer.Confirm(ctx, domaincheck.Denial{Domain: domain})
	return verdict.IsDisputed() || verdict.IsUnanswered() || differsInKind(status, verdict)
}
