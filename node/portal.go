package node

import (
	"context"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/auth/oidc"
	"bsmtpd/account/auth/users"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/portal"
	"bsmtpd/portal/login"
	"bsmtpd/spool"
)

// setPortal takes settings of the pages that other parts go by.
func (n *Node) setPortal(c *portal.Config) {
	n.portalURL.Store(&c.URL)
	n.needFactor.Store(c.Require2FA)
	back := strings.TrimRight(c.URL, "/") + login.IssuerPath
	if !c.Enabled {
		c.OIDC.Issuer = ""
	}
	n.issuer.SetConfig(oidc.Config{Issuer: c.OIDC.Issuer, ClientID: c.OIDC.ClientID, ClientSecret: c.OIDC.Secret, RedirectURL: back,
		GroupsClaim: c.OIDC.Claim, OperatorGroups: c.OIDC.Operators, HelpdeskGroups: c.OIDC.Helpdesk})
}

// voucher is the server that knows the provider's people, as the API asks it.
type voucher struct{ *oidc.Issuer }

var _ identity.OIDCProvider = voucher{}

// BeginLogin implements identity.OIDCProvider.
func (v voucher) BeginLogin(ctx context.Context, a wire.Ask) (out wire.Asked, err error) {
	out.URL, out.Keep, err = v.Issuer.AuthURL(ctx, a.Again)
	return out, err
}

// Redeem implements identity.OIDCProvider.
func (v voucher) Redeem(ctx context.Context, a wire.Issued) (identity.OIDCIdentity, error) {
	p, err := v.Issuer.Redeem(ctx, a.Keep, a.State, a.Code)
	out := identity.OIDCIdentity{Issuer: p.Issuer, Subject: p.Subject, Name: p.Name, AuthTime: p.AuthTime}
	switch {
	case p.Operator:
		out.Role = users.Operator
	case p.Helpdesk:
		out.Role = users.Helpdesk
	}
	return out, err
}

// openPortal puts the pages beside the API, through which they do everything.
func (n *Node) openPortal(c *config.Config) {
	n.portal = portal.New(c.Portal, portal.Deps{API: n.api.LocalHandler(), Node: c.Node.Name, Hostname: n.hostname, Version: n.opts.Version, Log: n.log, Metrics: n.reg})
	if c.Portal.Enabled {
		n.api.SetPortal(n.portal)
	}
}

// visitors are who may look at the pages, as the API wants to know them.
type visitors struct {
	*cluster.Node
	of *Node
}

var _ identity.UserStore = visitors{}

// Ready implements identity.UserStore. Strangers read it, too: it names no node.
func (v visitors) Ready() error {
	if err := v.CheckSessionSupport(); err != nil {
		v.of.log.Warn("portal login is unavailable", "error", err)
		return mail.Fail(mail.Unavailable, "login is unavailable while a cluster node runs an older version; upgrade that node first (bsmtpd cluster status)")
	}
	return nil
}

// CheckLoginLinks implements identity.UserStore.
func (v visitors) CheckLoginLinks() error {
	if *v.of.portalURL.Load() == "" {
		return mail.Fail(mail.Conflict, "cannot send links by email because portal.url is not set")
	}
	return nil
}

// MailLoginLink implements identity.UserStore.
func (v visitors) MailLoginLink(ctx context.Context, e users.StartSession, login mail.Login, to mail.Address, locale, link string) error {
	if err := v.CheckLoginLinks(); err != nil {
		return err
	}
	who, err := v.of.noticeRouter().ForAddress(to)
	if err != nil {
		return err
	}
	who.Locale = mailgen.Locale(locale)
	w := notice.PortalComposer{Hostname: v.of.hostname, Now: v.Now}
	var letter spool.Enqueue
	var body []byte
	if link == "" {
		letter, body, err = w.LinkWithheld(who, login)
	} else {
		letter, body, err = w.LoginLink(who, strings.TrimRight(*v.of.portalURL.Load(), "/")+link, strconv.Itoa(int(e.Lifetime/time.Minute)))
	}
	if err != nil {
		return err
	}
	_, err = v.Node.SendLoginLink(ctx, machine.SendLoginLink{Start: e, Notice: letter}, body)
	return err
}
