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

// letterPause is how long it takes to send a letter, or none: no time tells who is known here.
const letterPause = time.Second

func (h *SessionHandler) sendLink(ctx context.Context, in *struct{ Body wire.Link }) (*struct{}, error) {
	began, from := time.Now(), endpoint.FromOf(ctx)
	if err := cmp.Or(h.People.Ready(), h.People.Letters()); err != nil {
		return nil, err
	}
	if err := h.Gate.LimitMailRequest(from); err != nil {
		return nil, err
	}
	err := h.Invite(ctx, &in.Body, from)
	if err != nil {
		h.Log.Info("login link not sent", "from", addrText(from), "error", err)
	}
	if serr := host.Sleep(ctx, letterPause-time.Since(began)); serr != nil {
		return nil, serr
	}
	if mail.KindOf(err) == mail.Unavailable {
		return nil, mail.Fail(mail.Unavailable, "cannot send email at the moment; try again in a minute")
	}
	return nil, nil // whoever asks does not learn whom there is
}

func (h *SessionHandler) Invite(ctx context.Context, l *wire.Link, from netip.Addr) error {
	to, who, acct, err := h.reads(l.To)
	if err != nil || acct == nil || NotClosed(acct) != nil {
		return err
	}
	e := users.StartSession{Lifetime: LinkLife, Session: users.Session{Principal: who, OwnerCreated: acct.Created, Link: true, ClientAddr: addrText(from)}}
	token := ""
	token, e.Digest = h.newToken()
	link := "/link?" + url.Values{"t": {token}}.Encode()
	if who.Account() != "" {
		if e.Session.PasswordSetAt, err = PassOf(h.Node.Secrets(), acct.Login, acct.Created); err != nil {
			return err
		}
		if e.Session.InheritedSince, err = h.inheritedLogin(acct, &e.Session); err != nil {
			return err
		}
		why, err := h.linkExposure(acct)
		if err != nil {
			return err
		}
		if why != "" {
			// The token is discarded. Its record still limits how often the notice is sent.
			link = ""
			h.Log.Info("login link withheld", "account", string(acct.Login), "from", addrText(from), "reason", why)
		}
	}
	return h.People.Invite(ctx, e, acct.Login, to, cmp.Or(l.Locale, string(acct.Locale)), link)
}

// reads finds whom a link is for: the reader of an address, or the contact of an account.
func (h *SessionHandler) reads(text string) (to mail.Address, who users.Principal, acct *directory.Account, err error) {
	text = strings.ToLower(endpoint.Pasted(text))
	if a, perr := mail.ParseAddress(idn.AddressToASCII(text)); perr == nil && a.Domain() != "" {
		at, err := h.Node.Directory().Lookup(a)
		if err != nil || at.Account == nil {
			return "", "", nil, endpoint.Passable(err)
		}
		return a, users.ReaderPrincipal(a), at.Account, nil
	}
	login, perr := mail.ParseLogin(text)
	if perr != nil {
		return "", "", nil, nil
	}
	acct, err = h.Node.Directory().Account(login)
	if err != nil || acct == nil || acct.Contact == "" {
		return "", "", nil, endpoint.Passable(err)
	}
	return acct.Contact, users.AccountPrincipal(login), acct, nil
}
