package identity

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// minLinkResponseTime is the minimum duration of a login link request, whether or not an email is sent. It keeps
// the response time from revealing which accounts exist.
const minLinkResponseTime = time.Second

func (h *SessionHandler) requestLink(ctx context.Context, in *struct{ Body wire.Link }) (*struct{}, error) {
	start, clientAddr := time.Now(), endpoint.ClientAddr(ctx)
	if err := h.Store.CheckLoginLinks(); err != nil {
		return nil, err
	}
	if err := h.Auth.LimitMailRequest(clientAddr); err != nil {
		return nil, err
	}
	err := h.SendLoginLink(ctx, &in.Body, clientAddr)
	if err != nil {
		h.Log.Info("login link not sent", "from", addrString(clientAddr), "error", err)
	}
	if serr := host.Sleep(ctx, minLinkResponseTime-time.Since(start)); serr != nil {
		return nil, serr
	}
	if mail.KindOf(err) == mail.Unavailable {
		return nil, mail.Fail(mail.Unavailable, "cannot send email at the moment; try again in a minute")
	}
	return nil, nil // hide other errors, which would reveal which accounts exist
}

// SendLoginLink emails a login link for the address or account named in req. It does nothing if the account is
// unknown or disabled. If another user could intercept the link (see linkExposure), it sends a notice without the
// link. The address of a user mailbox is also its user name, so it requests the link for that login too.
func (h *SessionHandler) SendLoginLink(ctx context.Context, req *wire.Link, clientAddr netip.Addr) error {
	to, principal, acct, err := h.resolveLinkRecipient(req.To)
	if err != nil || acct == nil || CheckEnabled(acct) != nil {
		return err
	}
	var contactErr error
	if principal.Account() == "" && acct.IsMailbox() && acct.Contact != "" {
		contactErr = h.mailLink(ctx, acct.Contact, users.AccountPrincipal(acct.Login), acct, req.Locale, clientAddr)
		dest, _ := h.Node.Directory().Lookup(acct.Contact)
		reason, _ := h.linkExposure(acct)
		if dest.User != nil && dest.User.Login == acct.Login && reason == "" {
			return contactErr // that link reaches the same mailbox, and opens the quarantine too
		}
	}
	return cmp.Or(contactErr, h.mailLink(ctx, to, principal, acct, req.Locale, clientAddr))
}

// mailLink emails one link that logs in principal, who belongs to acct.
func (h *SessionHandler) mailLink(
	ctx context.Context, to mail.Address, principal users.Principal, acct *directory.Account, locale string, clientAddr netip.Addr,
) (err error) {
	start := users.StartSession{Lifetime: LinkLifetime, Session: users.Session{Principal: principal, OwnerCreated: acct.Created, Link: true, ClientAddr: addrString(clientAddr)}}
	token := ""
	token, start.Digest = h.newToken()
	link := "/link?" + url.Values{"t": {token}}.Encode()
	if principal.Account() != "" {
		if start.Session.PasswordSetAt, err = h.Node.Credentials().PasswordSetAt(acct.Login, acct.Created); err != nil {
			return err
		}
		if start.Session.InheritedSince, err = h.inheritedLoginTime(acct, &start.Session); err != nil {
			return err
		}
		reason, err := h.linkExposure(acct)
		if err != nil {
			return err
		}
		if reason != "" {
			// The token is discarded. Its record still limits how often the notice is sent.
			link = ""
			h.Log.Info("login link withheld", "account", string(acct.Login), "from", addrString(clientAddr), "reason", reason)
		}
	} else {
		start.Session.Name = ReaderMailbox(acct)
	}
	return h.Store.MailLoginLink(ctx, start, acct.Login, to, cmp.Or(locale, string(acct.Locale)), link)
}

// ReaderMailbox returns the Session.Name for a reader of an address that belongs to holder. It ends the session when the
// address passes to another mailbox. The creation time alone would not, because an import gives many the same one.
func ReaderMailbox(holder *directory.Account) string {
	if holder.IsMailbox() {
		return string(holder.Login)
	}
	return ""
}

// resolveLinkRecipient returns where to mail a login link and which principal it logs in. If text is an email
// address, the link goes there and opens that address's quarantine. If text is a login, the link goes to the
// account's contact address. acct is nil if there is no recipient.
func (h *SessionHandler) resolveLinkRecipient(text string) (to mail.Address, principal users.Principal, acct *directory.Account, err error) {
	text = strings.ToLower(endpoint.ExtractAddress(text))
	if a, perr := mail.ParseAddress(idn.AddressToASCII(text)); perr == nil && a.Domain() != "" {
		dest, err := h.Node.Directory().Lookup(a)
		if err != nil || dest.Account == nil {
			return "", "", nil, endpoint.IgnoreCorrupt(err)
		}
		return a, users.ReaderPrincipal(a), dest.Holder(), nil
	}
	login, perr := mail.ParseLogin(text)
	if perr != nil {
		return "", "", nil, nil
	}
	acct, err = h.Node.Directory().Account(login)
	if err != nil || acct == nil || acct.Contact == "" {
		return "", "", nil, endpoint.IgnoreCorrupt(err)
	}
	return acct.Contact, users.AccountPrincipal(login), acct, nil
}
