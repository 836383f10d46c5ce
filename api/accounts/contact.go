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

// checkReachable refuses an address to which no letter can ever go: links to log in are among them. DNS that does not
// answer is no reason, and neither is a domain without a mail server: it may get one.
func (h *Handler) checkReachable(ctx context.Context, a mail.Address) error {
	domain := string(a.Domain())
	if a == "" || strings.HasPrefix(domain, "[") {
		return nil
	}
	if !strings.Contains(domain, ".") {
		return mail.Fail(mail.Invalid, fmt.Sprintf("address %s: domain %s %s; enter a full address, such as jan@jansen.example", a, domain, wire.NoDot))
	}
	if dest, err := h.Node.Directory().Lookup(a); err != nil || dest.Kind != directory.Unknown {
		return nil // one of ours, or a row that nobody can read
	}
	if strings.HasSuffix(domain, ".example") || strings.HasSuffix(domain, ".test") {
		return nil // no DNS has these (RFC 2606): somebody tries what a document says
	}
	ctx, cancel := context.WithTimeout(ctx, sending.DomainCheckTimeout)
	defer cancel()
	if _, _, err := h.Host.DNS.MX(ctx, domain); errors.Is(err, host.ErrNoName) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("address %s: %s %s; check for typos and enter an address that can receive mail", a, domain, wire.NoSuchDomain))
	}
	return nil
}

// checkNewContact is the fault of one that an account did not have before. Its customer, who types it, is refused; who
// provides for him is warned.
func (h *Handler) checkNewContact(ctx context.Context, a *directory.Account) error {
	if old, err := h.Node.Directory().Account(a.Login); err == nil && old != nil && old.Contact == a.Contact {
		return nil
	}
	return h.checkReachable(ctx, a.Contact)
}

// maxContactLookups bounds for how many contacts of an import DNS is asked: a thousand of them would take minutes.
const maxContactLookups = 100

// checkContact tells of a contact that gets no letters. The export of an old system is not refused for one.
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
		imp.contactLookups = maxContactLookups // nobody answers: the others would take as long
	}
	if err != nil {
		imp.Warn(fmt.Sprintf("%s:%d: account %s was imported but cannot receive notifications: %v", imp.file, imp.line, current.Login, err))
	}
}
