package directory

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// DomainKind says what becomes of a domain's mail; see doc/design/mailbox.md.
type DomainKind string

// The kinds. The zero value is KindPush.
const (
	KindPush     DomainKind = ""          // pushed to the customer's server
	KindMailbox  DomainKind = "box"       // kept in the account's mailbox, for some addresses (Destination.Takes)
	KindCatchAll DomainKind = "catch-all" // likewise, for every address
)

// MaxMailboxAddresses are listed on one domain.
const MaxMailboxAddresses = 100

// domainKindsVersion is that of builds that know them: see cluster/machine/protocol_versions.go.
const domainKindsVersion = 11

// String is the word for a kind.
func (k DomainKind) String() string {
	if k == KindPush {
		return "push"
	}
	return string(k)
}

// ParseKind reads that word; none is KindPush.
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

// SetKind changes the kind. The list of addresses is a box's, and ends with it.
func (d *Domain) SetKind(k DomainKind) {
	if d.Kind = k; k != KindMailbox {
		d.Addresses = nil
	}
}

// HasSameSettings compares what a person can set.
func (d *Domain) HasSameSettings(o *Domain) bool {
	return d.Login == o.Login && d.Route == o.Route && d.Kind == o.Kind && slices.Equal(d.Addresses, o.Addresses)
}

// checkMailboxAddresses gives a domain's addresses as rows have them: local parts in lower case, in order, each once.
// People write the domain behind them, too.
func checkMailboxAddresses(d *Domain) ([]string, error) {
	if len(d.Addresses) > 0 && d.Kind != KindMailbox {
		return nil, fmt.Errorf("only a mailbox domain has an address list, and this domain's kind is %s", d.Kind)
	}
	var out []string
	for _, s := range d.Addresses {
		local := strings.TrimSuffix(strings.ToLower(s), "@"+string(d.Name))
		if strings.HasPrefix(local, `"`) || strings.ContainsFunc(local, unicode.IsSpace) {
			return nil, fmt.Errorf("address %q: quotes and spaces are not supported", s)
		}
		if err := checkLocalPart(local); err != nil {
			return nil, fmt.Errorf("address %q: %w; specify only the part before the @", s, err)
		}
		out = append(out, local)
	}
	slices.Sort(out)
	if out = slices.Compact(out); len(out) > MaxMailboxAddresses {
		return nil, fmt.Errorf("too many addresses: %d (limit %d); use a catch-all domain instead", len(out), MaxMailboxAddresses)
	}
	return out, nil
}

// InMailbox reports whether the mail is kept in the account's mailbox, and never pushed.
func (d Destination) InMailbox() bool {
	return d.Kind == Mailbox || d.Domain != nil && !d.Domain.IsPushed()
}

// Accepts reports whether the address that was looked up is one of its domain. Only a box has not all: it has those
// on its list, the account's login and aliases, postmaster and abuse, with any +tag. It takes what is
// forwarded as well, of which this package knows nothing.
func (d Destination) Accepts(addr mail.Address) bool {
	if d.Domain == nil || d.Domain.Kind != KindMailbox {
		return true
	}
	for local := range localPartCandidates(addr) {
		if slices.Contains(d.Domain.Addresses, local) || local == string(d.Account.Login) || slices.Contains(d.Account.Aliases, local) ||
			mail.Address(local+"@"+string(d.Domain.Name)).IsOffice() {
			return true
		}
	}
	return false
}

// MinProtocol is the level of builds that know all of it: see cluster/machine/protocol_versions.go.
func (c PutDomains) MinProtocol() int {
	if c.RouteBy != RouteUnstated || slices.ContainsFunc(c.Items, func(item PutDomain) bool { return item.Domain.CustomerRoute }) {
		return RouteSettersVersion
	}
	if slices.ContainsFunc(c.Items, func(item PutDomain) bool { return !item.Domain.IsPushed() || len(item.Domain.Addresses) > 0 }) {
		return domainKindsVersion
	}
	return 1
}
