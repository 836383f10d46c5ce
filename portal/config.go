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

// Config is what an operator can set.
type Config struct {
	Enabled bool     `key:"enabled" default:"true" doc:"Serve the pages at api.address, beside the API."`
	Name    string   `key:"name" default:"" reload:"yes" doc:"What the pages call the provider, as \"Lijnwerk mail\". Empty: the node's host name."`
	URL     string   `key:"url" default:"" reload:"yes" doc:"Where people reach the pages, as https://mail.example.net; letters lead there. Empty: letters have no links, and nobody can log in by one, nor with a passkey. Passkeys need https and a name."`
	Help    string   `key:"help" default:"" reload:"yes" doc:"Where customers find help, in a sentence for the foot of their pages: \"Questions? Call 020 555 01 40.\""`
	HelpNL  string   `key:"help_nl" default:"" reload:"yes" doc:"The same in Dutch. Empty: help."`
	Zone    string   `key:"zone" default:"" doc:"Time zone of the times on the pages, as Europe/Amsterdam. Empty: the system's."`
	Proxies []string `key:"proxies" default:"" reload:"yes" doc:"Addresses or networks of reverse proxies in front of the portal and the API. Their X-Forwarded-For and X-Forwarded-Proto headers are trusted, also if the portal is disabled. Loopback addresses are always trusted."`

	Offers []Offer `key:"offers" reload:"yes" doc:"What customers can order on their pages. They see the price first; the account changes at once, its trail has the price, and smtpd.postmaster gets a letter."`

	RequireFactor bool `key:"require_factor" default:"false" reload:"yes" doc:"Operators and the help desk must have a second factor: until then they can do nothing but set it up. Whom portal.oidc vouches for has it there."`
	OIDC          OIDC `key:"oidc" doc:"Another server that knows the provider's people (OpenID Connect). Register this client there with the address portal.url/login/issuer. Empty: there is none."`
}

// OIDC is whom another server vouches for.
type OIDC struct {
	Issuer     string   `key:"issuer" default:"" reload:"yes" doc:"As it calls itself: https://login.example.net/realms/staff."`
	ClientID   string   `key:"client_id" default:"" reload:"yes" doc:"The name of this client there."`
	Secret     string   `key:"secret" default:"" reload:"yes" secret:"yes" doc:"Its secret. Empty: it has none."`
	SecretFile string   `key:"secret_file" path:"read" default:"" reload:"yes" doc:"File that holds the secret, instead of secret."`
	Name       string   `key:"name" default:"" reload:"yes" doc:"What the button on the log-in page calls that server. Empty: its host name."`
	Claim      string   `key:"claim" default:"groups" reload:"yes" doc:"Where it tells somebody's groups. They are read at each log-in."`
	Operators  []string `key:"operators" default:"" reload:"yes" doc:"Groups whose members may do everything."`
	Helpdesk   []string `key:"helpdesk" default:"" reload:"yes" doc:"Groups whose members see all but the text of mail, and try queues again."`
}

// String leaves the secret out.
func (o OIDC) String() string { return "issuer " + o.Issuer }

func (o OIDC) check(back string) error {
	if o.Issuer == "" {
		return nil
	}
	var errs []error
	u, err := url.Parse(o.Issuer)
	if err != nil || u.Host == "" || u.Scheme != "https" && !(u.Scheme == "http" && isLoopback(u.Hostname())) {
		errs = append(errs, fmt.Errorf("oidc.issuer: %q is not allowed; use https://HOST/PATH, for whoever is in between could log in as anybody", o.Issuer))
	}
	if o.ClientID == "" {
		errs = append(errs, errors.New("oidc.client_id: is empty; it is the name under which the issuer knows this server"))
	}
	if back == "" {
		errs = append(errs, errors.New("oidc.issuer: needs url, where people come back to"))
	}
	if len(o.Operators)+len(o.Helpdesk) == 0 {
		errs = append(errs, errors.New("oidc.operators: is empty, and so is oidc.helpdesk: nobody could log in; name a group"))
	}
	return errors.Join(errs...)
}

func isLoopback(name string) bool {
	a, err := netip.ParseAddr(name)
	return name == "localhost" || err == nil && a.IsLoopback()
}

// Check reports what is not possible.
func (c Config) Check() error {
	var errs []error
	if c.URL != "" {
		u, err := url.Parse(c.URL)
		if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
			errs = append(errs, fmt.Errorf("url: %q is not allowed; use https://HOST, and no path", c.URL))
		}
	}
	if _, err := time.LoadLocation(c.Zone); err != nil {
		errs = append(errs, fmt.Errorf("zone: %q is not known on this system; use a name such as Europe/Amsterdam", c.Zone))
	}
	if _, err := mail.ParseNetworks(c.Proxies); err != nil {
		errs = append(errs, fmt.Errorf("proxies: %w", err))
	}
	errs = append(errs, c.OIDC.check(c.URL), checkOffers(c.Offers))
	return errors.Join(errs...)
}
