package api

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// letterPause is how long it takes to send a letter, or none: no time tells who is known here.
const letterPause = time.Second

func (s *Server) sendLink(ctx context.Context, in *struct{ Body wire.Link }) (*struct{}, error) {
	began, from := time.Now(), fromOf(ctx)
	if err := cmp.Or(s.deps.People.Ready(), s.deps.People.Letters()); err != nil {
		return nil, err
	}
	if err := s.deps.Gate.Bother(from); err != nil {
		return nil, err
	}
	err := s.invite(ctx, &in.Body, from)
	if err != nil {
		s.log.Info("login link not sent", "from", addrText(from), "error", err)
	}
	if serr := host.Sleep(ctx, letterPause-time.Since(began)); serr != nil {
		return nil, serr
	}
	if mail.KindOf(err) == mail.Unavailable {
		return nil, mail.Fail(mail.Unavailable, "cannot send email at the moment; try again in a minute")
	}
	return nil, nil // whoever asks does not learn whom there is
}

func (s *Server) invite(ctx context.Context, l *wire.Link, from netip.Addr) error {
	to, who, acct, err := s.reads(l.To)
	if err != nil || acct == nil || notClosed(acct) != nil {
		return err
	}
	e := users.Enter{Life: linkLife, Session: users.Session{Who: who, Of: acct.Created, Link: true, From: addrText(from)}}
	token := ""
	token, e.Digest = s.newToken()
	link := "/link?" + url.Values{"t": {token}}.Encode()
	if who.Account() != "" {
		if e.Session.Pass, err = s.passOf(acct.Login, acct.Created); err != nil {
			return err
		}
		if e.Session.Inherited, err = s.inheritedLogin(acct, &e.Session); err != nil {
			return err
		}
		why, err := s.linkExposure(acct)
		if err != nil {
			return err
		}
		if why != "" {
			// The token is discarded. Its record still limits how often the notice is sent.
			link = ""
			s.log.Info("login link withheld", "account", string(acct.Login), "from", addrText(from), "reason", why)
		}
	}
	return s.deps.People.Invite(ctx, e, acct.Login, to, cmp.Or(l.Locale, string(acct.Locale)), link)
}

// reads finds whom a link is for: the reader of an address, or the contact of an account.
func (s *Server) reads(text string) (to mail.Address, who users.Who, acct *directory.Account, err error) {
	text = strings.ToLower(pasted(text))
	if a, perr := mail.ParseAddress(idn.Address(text)); perr == nil && a.Domain() != "" {
		at, err := s.deps.Node.Directory().Lookup(a)
		if err != nil || at.Account == nil {
			return "", "", nil, passable(err)
		}
		return a, users.ReaderOf(a), at.Account, nil
	}
	login, perr := mail.ParseLogin(text)
	if perr != nil {
		return "", "", nil, nil
	}
	acct, err = s.deps.Node.Directory().Account(login)
	if err != nil || acct == nil || acct.Contact == "" {
		return "", "", nil, passable(err)
	}
	return acct.Contact, users.AccountOf(login), acct, nil
}
