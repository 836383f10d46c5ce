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

// What DNS says of a domain to which a customer writes.
const (
	takesMail = ""
	noDomain  = "does not exist"
	noServer  = "has no mail server"
	noMail    = "takes no mail" // by its own word
)

// reachable refuses recipients to whom no mail can go: otherwise their sender would hear of a
// mistyped domain days later. That a domain is not there may be a fault of DNS, so its sender may
// come again.
func (v *visit) reachable(ctx context.Context, to mail.Address) error {
	domain := to.Domain()
	if strings.HasPrefix(string(domain), "[") {
		return refuse("relay", 554, mail.Status{5, 1, 2}, fmt.Sprintf("<%s>: address literals are not allowed in outbound mail; use a domain name", to), "")
	}
	says, known := v.desk.serves(ctx, domain)
	switch {
	case !known || says == takesMail:
		return nil
	case says == noMail: // RFC 7505 section 4.1
		return refuse("null_mx", 556, mail.Status{5, 1, 10}, fmt.Sprintf("<%s>: domain %s does not accept mail (null MX)", to, domain), "")
	}
	return refuse("no_domain", 450, mail.Status{4, 1, 2}, fmt.Sprintf("<%s>: domain %s %s according to DNS; check the spelling", to, domain, says), "")
}

// answers finds out whether the sender can be answered. Web servers and scanners give names that only
// their own network knows: receivers refuse these, and nobody would hear of it.
func (v *visit) answers(ctx context.Context) error {
	from := v.letter.From
	domain := from.Domain()
	if from.IsNull() || strings.EqualFold(string(domain), v.desk.deps.Hostname) {
		return nil
	}
	if d, err := v.desk.deps.Directory.Lookup(from); err != nil || d.Kind != directory.Unknown {
		return err
	}
	says, known := noDomain, true
	if !strings.HasPrefix(string(domain), "[") {
		says, known = v.desk.serves(ctx, domain)
	}
	// A domain that only sends has said so, and its SPF record stands for it.
	v.lost = known && says == noDomain
	return nil
}

// serves tells what DNS says of a domain. Not known: it says nothing now.
func (d *Desk) serves(ctx context.Context, domain mail.Domain) (says string, known bool) {
	return d.dns.ask(ctx, "mx "+string(domain), func(ctx context.Context) (string, time.Duration) {
		return serves(ctx, d.deps.Host.DNS, string(domain))
	})
}

// serves asks whether a domain has a server for mail (RFC 5321 section 5.1).
func serves(ctx context.Context, dns host.DNS, domain string) (string, time.Duration) {
	records, _, err := dns.MX(ctx, domain)
	switch {
	case err == nil && len(records) == 1 && strings.Trim(records[0].Host, ".") == "":
		return noMail, badTime
	case err == nil && len(records) > 0:
		return takesMail, goodTime
	case err != nil && !host.IsNotFound(err):
		return "", 0
	}
	addrs, _, err := dns.Addrs(ctx, domain)
	switch {
	case err == nil && len(addrs) > 0:
		return takesMail, goodTime
	case err != nil && !host.IsNotFound(err):
		return "", 0
	case errors.Is(err, host.ErrNoName):
		return noDomain, badTime
	}
	return noServer, badTime
}
