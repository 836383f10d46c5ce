package accounts

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/sending"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// checkReachable returns mail.Invalid for a contact address that can never receive notifications, including login
// links: its domain has no dot or does not exist. It accepts the address if DNS does not respond, or if the domain
// exists but has no mail server yet.
func (h *Handler) checkReachable(ctx context.Context, a mail.Address) error {
	domain := string(a.Domain())
	if a == "" || strings.HasPrefix(domain, "[") {
		return nil
	}
	if !strings.Contains(domain, ".") {
		return mail.Failf(mail.Invalid, "address %s: domain %s %s; enter a full address, such as jan@jansen.example", a, domain, wire.NoDot).
			WithCode(mail.CodeDomainWithoutDot)
	}
	if dest, err := h.Node.Directory().Lookup(a); err != nil || dest.Kind != directory.Unknown {
		return nil // the domain is hosted here, or its record is unreadable
	}
	if strings.HasSuffix(domain, ".example") || strings.HasSuffix(domain, ".test") {
		return nil // reserved names (RFC 2606) are never in DNS; allow the examples in the manual
	}
	ctx, cancel := context.WithTimeout(ctx, sending.DomainCheckTimeout)
	defer cancel()
	if _, _, err := h.Host.DNS.MX(ctx, domain); errors.Is(err, host.ErrNoName) {
		return mail.Failf(mail.Invalid, "address %s: %s %s; check for typos and enter an address that can receive mail", a, domain, wire.NoSuchDomain).
			WithCode(mail.CodeDomainNotInDNS)
	}
	return nil
}

// checkNewContact calls checkReachable if an account's contact address has changed. A customer who enters the
// address gets the result as an error, and the provider gets it as a warning.
func (h *Handler) checkNewContact(ctx context.Context, a *directory.Account) error {
	if old, err := h.Node.Directory().Account(a.Login); err == nil && old != nil && old.Contact == a.Contact {
		return nil
	}
	return h.checkReachable(ctx, a.Contact)
}

// maxContactLookups limits how many contact addresses one import checks in DNS. A thousand lookups would take
// minutes.
const maxContactLookups = 100

// checkContact warns if a new contact address cannot receive notifications. It does not reject the record, so that
// an export from an old system can still be imported.
func (imp *importer) checkContact(old, current *directory.Account) {
	if old != nil && old.Contact == current.Contact || current.Contact == "" {
		return
	}
	if strings.Contains(string(current.Contact.Domain()), ".") {
		if imp.contactLookups++; imp.contactLookups > maxContactLookups {
			return
		}
	}
	ctx, cancel := context.WithTimeout(imp.ctx, time.Second)
	defer cancel()
	err := imp.checkReachable(ctx, current.Contact)
	if ctx.Err() != nil {
		imp.contactLookups = maxContactLookups // DNS timed out; skip the remaining lookups, which would be as slow
	}
	if err != nil {
		imp.Warn(fmt.Sprintf("%s:%d: account %s was imported but cannot receive notifications: %v", imp.file.Name, imp.line, current.Login, err))
	}
}
