package portal

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Config holds the portal settings.
type Config struct {
	Enabled  bool     `key:"enabled" default:"true" doc:"Serve the portal (web UI) at api.address, alongside the API."`
	Name     string   `key:"name" default:"" reload:"yes" doc:"Provider name shown in the portal, such as \"Lijnwerk mail\". Empty: the node's host name."`
	URL      string   `key:"url" default:"" reload:"yes" doc:"Public URL of the portal, such as https://mail.example.net, used for links in notifications. Empty: notifications have no links, and login links and passkeys are disabled. Passkeys require https and a host name."`
	Help     string   `key:"help" default:"" reload:"yes" doc:"Support text for the customer portal's footer, such as \"Questions? Call 020 555 01 40.\""`
	HelpNL   string   `key:"help_nl" default:"" reload:"yes" doc:"Dutch version of portal.help. Empty: use portal.help."`
	TimeZone string   `key:"time_zone" default:"" doc:"Time zone of the portal, such as Europe/Amsterdam. Empty: the system time zone."`
	Proxies  []string `key:"proxies" default:"" reload:"yes" doc:"Addresses or networks of reverse proxies in front of the portal and the API. Their X-Forwarded-For and X-Forwarded-Proto headers are trusted, even if the portal is disabled. Loopback addresses are always trusted."`

	Offers []Offer `key:"offers" reload:"yes" doc:"Upgrades that customers can order in the portal after seeing the price. An order takes effect immediately, is recorded with its price in the account's audit log, and is reported to smtpd.postmaster."`

	Require2FA bool `key:"require_2fa" default:"false" reload:"yes" doc:"Require two-factor authentication (2FA) for operators, support and the help desk. Users must set it up before they can do anything else. For portal.oidc logins, 2FA is left to the identity provider."`
	OIDC       OIDC `key:"oidc" doc:"Single sign-on (SSO) for staff with OpenID Connect. At the identity provider, register portal.url followed by /login/issuer as the redirect URI. Empty: disabled."`
}

// OIDC holds the settings for staff single sign-on with OpenID Connect.
type OIDC struct {
	Issuer     string   `key:"issuer" default:"" reload:"yes" doc:"Issuer URL of the identity provider, such as https://login.example.net/realms/staff."`
	ClientID   string   `key:"client_id" default:"" reload:"yes" doc:"Client ID registered at the identity provider."`
	Secret     string   `key:"secret" default:"" reload:"yes" secret:"yes" doc:"Client secret. Leave empty for a public client."`
	SecretFile string   `key:"secret_file" path:"read" default:"" reload:"yes" doc:"File containing the client secret, as an alternative to secret."`
	Name       string   `key:"name" default:"" reload:"yes" doc:"Name of the identity provider on the login button. Empty: the issuer's host name."`
	Claim      string   `key:"claim" default:"groups" reload:"yes" doc:"Claim that lists the user's groups. It is read at each login."`
	Operators  []string `key:"operators" default:"" reload:"yes" doc:"Groups whose members get the operator role (full access)."`
	Support    []string `key:"support" default:"" reload:"yes" doc:"Groups whose members get the support role."`
	Helpdesk   []string `key:"helpdesk" default:"" reload:"yes" doc:"Groups whose members get the help desk role (view everything except message content, and retry queues)."`
}

// String describes the settings without revealing the client secret.
func (o OIDC) String() string { return "issuer " + o.Issuer }

func (o OIDC) check(portalURL string) error {
	if o.Issuer == "" {
		return nil
	}
	var errs []error
	u, err := url.Parse(o.Issuer)
	if err != nil || u.Host == "" || u.Scheme != "https" && !(u.Scheme == "http" && isLoopback(u.Hostname())) {
		errs = append(errs, fmt.Errorf("oidc.issuer: %q is not allowed; use https://HOST/PATH, because without TLS a network attacker could log in as any user", o.Issuer))
	}
	if o.ClientID == "" {
		errs = append(errs, errors.New("oidc.client_id: is empty; set the client ID registered at the identity provider"))
	}
	if portalURL == "" {
		errs = append(errs, errors.New("oidc.issuer: requires portal.url for the redirect URI"))
	}
	if len(o.Operators)+len(o.Support)+len(o.Helpdesk) == 0 {
		errs = append(errs, errors.New("oidc.operators: is empty, and so are oidc.support and oidc.helpdesk; list at least one group that may log in"))
	}
	return errors.Join(errs...)
}

func isLoopback(name string) bool {
	a, err := netip.ParseAddr(name)
	return name == "localhost" || err == nil && a.IsLoopback()
}

// Check validates the settings and returns all errors found.
func (c Config) Check() error {
	var errs []error
	if c.URL != "" {
		u, err := url.Parse(c.URL)
		if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
			errs = append(errs, fmt.Errorf("url: %q is not allowed; use https://HOST without a path", c.URL))
		}
	}
	if _, err := time.LoadLocation(c.TimeZone); err != nil {
		errs = append(errs, fmt.Errorf("time_zone: unknown time zone %q; use a name such as Europe/Amsterdam", c.TimeZone))
	}
	if _, err := mail.ParseNetworks(c.Proxies); err != nil {
		errs = append(errs, fmt.Errorf("proxies: %w", err))
	}
	errs = append(errs, c.OIDC.check(c.URL), checkOffers(c.Offers))
	return errors.Join(errs...)
}

// displayName returns the identity provider's name for the login page, or "" if none is configured.
func (o OIDC) displayName() string {
	if o.Issuer == "" || o.Name != "" {
		return o.Name
	}
	u, err := url.Parse(o.Issuer)
	if err != nil { // cannot happen after check
		return o.Issuer
	}
	return u.Host
}
