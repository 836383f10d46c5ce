package directory

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// DomainKind determines how a domain's mail is delivered; see doc/design/mailbox.md.
type DomainKind string

// The domain kinds. The zero value is KindPush.
const (
	KindPush     DomainKind = ""          // pushed to the customer's server
	KindMailbox  DomainKind = "box"       // stored in the account's mailbox, for known addresses (Destination.Accepts)
	KindCatchAll DomainKind = "catch-all" // stored in the account's mailbox, for all addresses
)

// MaxMailboxAddresses limits the address list of a mailbox domain.
const MaxMailboxAddresses = 100

// String returns "push", "box" or "catch-all".
func (k DomainKind) String() string {
	if k == KindPush {
		return "push"
	}
	return string(k)
}

// ParseKind parses the name of a DomainKind. The empty string means KindPush.
func ParseKind(s string) (DomainKind, error) {
	switch k := normalizeEnum(DomainKind(s)); k {
	case KindPush, "push":
		return KindPush, nil
	case KindMailbox, KindCatchAll:
		return k, nil
	}
	return KindPush, fmt.Errorf("kind %q is unknown; use push, box (a mailbox domain) or catch-all", s)
}

// IsPushed reports whether the domain's mail goes to a server of the customer.
func (d *Domain) IsPushed() bool { return d.Kind == KindPush }

// SetKind changes the domain's kind. It clears the address list unless k is KindMailbox.
func (d *Domain) SetKind(k DomainKind) {
	if d.Kind = k; k != KindMailbox {
		d.Addresses = nil
	}
}

// checkMailboxAddresses validates a domain's address list and returns it in stored form.
func checkMailboxAddresses(d *Domain) ([]string, error) {
	if len(d.Addresses) > 0 && d.Kind != KindMailbox {
		return nil, fmt.Errorf("only a mailbox domain has an address list, and this domain's kind is %s", d.Kind)
	}
	out, err := checkLocalParts(d.Name, d.Addresses)
	if len(out) > MaxMailboxAddresses {
		return nil, fmt.Errorf("too many addresses: %d (limit %d); use a catch-all domain instead", len(out), MaxMailboxAddresses)
	}
	return out, err
}

// checkLocalParts validates addresses in a domain, and returns their lowercase local parts, sorted and without
// duplicates. An address may include the "@domain" suffix.
func checkLocalParts(domain mail.Domain, addresses []string) (out []string, err error) {
	for _, s := range addresses {
		local := strings.TrimSuffix(strings.ToLower(s), "@"+string(domain))
		if strings.HasPrefix(local, `"`) || strings.ContainsFunc(local, unicode.IsSpace) {
			return nil, fmt.Errorf("address %q: quotes and spaces are not supported", s)
		}
		if err := checkLocalPart(local); err != nil {
			return nil, fmt.Errorf("address %q: %w; specify only the part before the @", s, err)
		}
		out = append(out, local)
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}
