package node

import (
	"context"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/auth/oidc"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/inbox"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/portal"
	"bsmtpd/portal/login"
	"bsmtpd/spool"
)

// applyPortalConfig applies the portal settings that other components use.
func (n *Node) applyPortalConfig(c *portal.Config) {
	n.portalURL.Store(&c.URL)
	n.require2FA.Store(c.Require2FA)
	redirectURL := strings.TrimRight(c.URL, "/") + login.OIDCCallbackPath
	if !c.Enabled {
		c.OIDC.Issuer = ""
	}
	n.oidc.SetConfig(oidc.Config{Issuer: c.OIDC.Issuer, ClientID: c.OIDC.ClientID, ClientSecret: c.OIDC.Secret, RedirectURL: redirectURL,
		GroupsClaim: c.OIDC.Claim, OperatorGroups: c.OIDC.Operators, SupportGroups: c.OIDC.Support, HelpdeskGroups: c.OIDC.Helpdesk})
}

// oidcAdapter adapts the OpenID Connect client for staff logins to the API's interface.
type oidcAdapter struct{ *oidc.Issuer }

var _ identity.OIDCProvider = oidcAdapter{}

// BeginLogin implements identity.OIDCProvider.
func (s oidcAdapter) BeginLogin(ctx context.Context, a wire.OIDCRequest) (out wire.OIDCRedirect, err error) {
	out.URL, out.Keep, err = s.Issuer.AuthURL(ctx, a.Again, a.StandardScopes)
	return out, err
}

// Redeem implements identity.OIDCProvider.
func (o oidcAdapter) Redeem(ctx context.Context, resp wire.OIDCCallback) (identity.OIDCIdentity, error) {
	claims, err := o.Issuer.Redeem(ctx, resp.Keep, resp.State, resp.Code)
	out := identity.OIDCIdentity{Issuer: claims.Issuer, Subject: claims.Subject, Name: claims.Name, AuthTime: claims.AuthTime}
	switch {
	case claims.Operator:
		out.Role = users.Operator
	case claims.Support:
		out.Role = users.Support
	case claims.Helpdesk:
		out.Role = users.Helpdesk
	}
	return out, err
}

// buildPortal creates the portal and, if it is enabled, serves it on the API's listeners. The portal does all its
// work through the API.
func (n *Node) buildPortal(c *config.Config) {
	n.portal = portal.New(c.Portal, portal.Deps{API: n.api.LocalHandler(), Node: c.Node.Name, Hostname: n.hostname, Version: n.opts.Version, Log: n.log, Metrics: n.reg})
	if c.Portal.Enabled {
		n.api.SetPortal(n.portal)
	}
}

// userStore gives the API access to portal users and their sessions.
type userStore struct {
	*cluster.Node
	owner *Node
}

var _ identity.UserStore = userStore{}

// CheckLoginLinks implements identity.UserStore.
func (s userStore) CheckLoginLinks() error {
	if *s.owner.portalURL.Load() == "" {
		return mail.Fail(mail.Conflict, "cannot send links by email because portal.url is not set")
	}
	return nil
}

// MailLoginLink implements identity.UserStore.
func (s userStore) MailLoginLink(ctx context.Context, start users.StartSession, login mail.Login, to mail.Address, locale, link string) error {
	if err := s.CheckLoginLinks(); err != nil {
		return err
	}
	recipients, err := s.owner.noticeRouter().ForAddress(to)
	if err != nil {
		return err
	}
	recipients.Locale = mailgen.Locale(locale)
	composer := s.owner.composer()
	var msg spool.Enqueue
	var body []byte
	if link == "" {
		msg, body, err = composer.LinkWithheld(recipients, login)
	} else {
		msg, body, err = composer.LoginLink(recipients, strings.TrimRight(*s.owner.portalURL.Load(), "/")+link, strconv.Itoa(int(start.Lifetime/time.Minute)))
	}
	if err != nil {
		return err
	}
	_, err = s.Node.SendLoginLink(ctx, machine.SendLoginLink{Start: start, Notice: msg}, body)
	return err
}

// CreateInboxLinks implements identity.UserStore.
func (s userStore) CreateInboxLinks(ctx context.Context, c inbox.Create, notifyOwner bool) (notified []mail.Address, err error) {
	cmd := machine.CreateInboxLinks{Create: c}
	var body []byte
	if notifyOwner {
		composer := s.owner.composer()
		if cmd.Notice, body, notified, err = composer.InboxLinks(&c); err != nil {
			return nil, err
		}
	}
	return notified, s.Node.CreateInboxLinks(ctx, cmd, body)
}
