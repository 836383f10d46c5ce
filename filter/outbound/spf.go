package outbound

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The values of SPFConfig.Policy, for customer domains whose SPF record does not authorize this server.
const (
	spfOff    = "off"
	spfWarn   = "warn"
	spfRefuse = "refuse"
)

// SPFConfig holds the settings for checking the SPF records of customers' domains.
type SPFConfig struct {
	Policy  string      `key:"policy" default:"warn" reload:"yes" doc:"Action when a customer domain has no SPF record that authorizes this server: off, warn (notify the customer, and show the problem in \"bsmtpd account explain\") or refuse (reject its mail with 550 5.7.23 and the record to publish). A DNS failure never causes a rejection."`
	Include mail.Domain `key:"include" default:"" reload:"yes" doc:"Name of the provider's SPF record that lists the source IPs, such as _spf.provider.example. Customers are advised to include it, so their records need no change when you add an address. Empty: customers are advised to list the addresses."`
}

func (c SPFConfig) check() error {
	if !slices.Contains([]string{spfOff, spfWarn, spfRefuse}, c.Policy) {
		return fmt.Errorf("spf.policy: %q is not allowed; use off, warn or refuse", c.Policy)
	}
	if _, err := mail.ParseDomain(string(c.Include)); c.Include != "" && err != nil {
		return fmt.Errorf("spf.include: %w", err)
	}
	return nil
}

// SPF returns whether SPF checks are enabled, and the name of the provider's SPF record for customers to include.
func (c *Checker) SPF() (enabled bool, include mail.Domain) {
	cfg := c.config.Load().SPF
	return cfg.Policy != spfOff, cfg.Include
}

// maxSPFSources is the number of source IPs checked per message. "bsmtpd spf check" reports a record that
// authorizes these but not the rest.
const maxSPFSources = 4

// checkSPF rejects mail from a customer's domain whose SPF record does not authorize this server, if the policy is
// "refuse".
func (tx *transaction) checkSPF(ctx context.Context) error {
	domain, sources := tx.env.From.Domain(), tx.checker.deps.SourceIPs()
	if tx.config.SPF.Policy != spfRefuse || tx.env.From.IsNull() || len(sources) == 0 {
		return nil
	}
	d, err := tx.checker.deps.Directory.Domain(domain)
	if mail.KindOf(err) == mail.Broken {
		return nil
	}
	if err != nil || d == nil {
		return err
	}
	if customer, err := tx.customer(); err != nil || d.Login != customer { // the customer cannot change another owner's record
		return err
	}
	sources = sources[:min(len(sources), maxSPFSources)]
	advice, known := tx.checker.dns.lookup(ctx, fmt.Sprint("spf ", domain, sources), func(ctx context.Context) (string, time.Duration) {
		return tx.checker.spfAdvice(ctx, domain, sources)
	})
	if !known || advice == "" {
		return nil
	}
	return reject("spf", policy.CauseNotAllowed, 550, mail.Status{5, 7, 23}, advice, "")
}

// maxAdvisedRecordLen is the maximum length of a suggested SPF record in a reply.
const maxAdvisedRecordLen = 300

// spfAdvice returns instructions for authorizing the source IPs in a domain's SPF record, or "" if they are
// authorized. The second result is the TTL for dnsCache.
func (c *Checker) spfAdvice(ctx context.Context, domain mail.Domain, sources []netip.Addr) (string, time.Duration) {
	missing, conclusive := dnsrecords.Unauthorized(dnsrecords.EvaluateSPF(ctx, c.deps.Host.DNS, domain, sources))
	switch {
	case !conclusive:
		return "", 0
	case len(missing) == 0:
		return "", positiveTTL
	case c.isDeniedOnlyHere(ctx, domain):
		return "", 0
	}
	current := dnsrecords.ReadSPF(ctx, c.deps.Host.DNS, string(domain))
	if current.LookupError != "" {
		return "", 0
	}
	want := current.Recommended(missing, current.UsableInclude(ctx, c.deps.Host.DNS, string(c.config.Load().SPF.Include)))
	text := fmt.Sprintf("the SPF record of %s does not authorize this server; publish this TXT record: %s", domain, want)
	if len(want) > maxAdvisedRecordLen {
		text = fmt.Sprintf("the SPF record of %s does not authorize this server; ask your provider for the record to publish", domain)
	}
	return text, negativeTTL
}
