package enforcer

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Config are the settings under the key access.
type Config struct {
	Test   TestConfig   `key:"test" doc:"The test of whether a customer's server relays for strangers. The same on all nodes."`
	Radius RadiusConfig `key:"radius" doc:"Filters on dial-up sessions, and ending a session (RFC 5176). The same on all nodes."`
}

// TestConfig says which servers are tested, and how.
type TestConfig struct {
	Domain   string        `key:"domain" default:"" reload:"yes" doc:"A domain of the provider that is used for nothing else, and whose MX records lead here: tests are from it and to it. Empty: no server is tested."`
	Networks []string      `key:"networks" default:"" reload:"yes" doc:"The networks of customers' lines, such as 192.0.2.0/24. No address outside of them is tested, whoever has registered it."`
	Source   []string      `key:"source" default:"" reload:"yes" doc:"The addresses of this node from which tests come, one for IPv4 and one for IPv6; servers of a family that has none are not tested. They must get through the firewall and the filter, and be none for which customers relay on purpose. Empty: the system chooses."`
	Port     int           `key:"port" default:"25" reload:"yes" doc:"The port that is tested."`
	Pause    time.Duration `key:"pause" default:"5s" reload:"yes" doc:"Between two of the seven addresses that a test tries; at most 30s."`
	Every    time.Duration `key:"every" default:"90d" reload:"yes" doc:"Each server is tested this often without a reason, one server a minute; at least 30d. 0: only on request and after a complaint."`
}

// RadiusConfig says how access servers are told.
type RadiusConfig struct {
	Filter  string         `key:"filter" default:"mail-closed" reload:"yes" doc:"Filter-Id of a line that is blocked. The access servers must have a filter of this name that lets only the provider's servers reach port 25."`
	Open    string         `key:"open" default:"" reload:"yes" doc:"Filter-Id that a session gets when its block is lifted. Empty: the session is ended, and the customer dials in again without a filter."`
	Servers []AccessServer `key:"servers" reload:"yes" doc:"The access servers that take CoA and Disconnect requests. No others get any."`
}

// AccessServer is one of them.
type AccessServer struct {
	Name       string `key:"name" default:"" doc:"As its accounting calls it, and \"bsmtpd login list\" shows: its NAS-Identifier, or else its address."`
	Address    string `key:"address" default:"" doc:"Where it takes the requests, for example 192.0.2.1:3799."`
	Secret     string `key:"secret" default:"" secret:"yes" doc:"The secret shared with it."`
	SecretFile string `key:"secret_file" path:"read" default:"" doc:"File that holds the secret, instead of secret."`
}

// String leaves the secret out.
func (s AccessServer) String() string { return "access server " + s.Name }

// GoString leaves the secret out.
func (s AccessServer) GoString() string { return s.String() }

// Bounds of the settings.
const (
	maxPause      = 30 * time.Second
	leastEvery    = 30 * 24 * time.Hour
	maxServers    = 4096
	maxFilterName = 253 // bytes, as much as an attribute holds
)

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	when := func(wrong bool, key, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
		}
	}
	t, r := &c.Test, &c.Radius
	_, err := mail.ParseDomain(t.Domain)
	when(t.Domain != "" && err != nil, "test.domain", "%v", err)
	_, err = smtpclient.ParseNetworks(t.Networks)
	when(err != nil, "test.networks", "%v", err)
	when(t.Domain != "" && len(t.Networks) == 0, "test.networks", "name the networks of your customers' lines; servers elsewhere are not yours to test")
	_, err = smtpclient.ParseSources(t.Source)
	when(err != nil, "test.source", "%q has what is no address that a test can come from; write for example 198.51.100.26", t.Source)
	when(t.Port < 1 || t.Port > 65535, "test.port", "%d is not allowed; use 1 to 65535", t.Port)
	when(t.Pause < 0 || t.Pause > maxPause, "test.pause", "%s is not allowed; use 0 to %s", t.Pause, maxPause)
	when(t.Every != 0 && t.Every < leastEvery, "test.every", "%s is too often for a server against which nothing speaks; use 30d or more, or 0 for never", t.Every)
	when(r.Filter == "" || len(r.Filter) > maxFilterName, "radius.filter", "use a name of 1 to %d bytes", maxFilterName)
	when(len(r.Open) > maxFilterName || r.Open != "" && r.Open == r.Filter, "radius.open", "use another name than that of radius.filter, of at most %d bytes", maxFilterName)
	when(len(r.Servers) > maxServers, "radius.servers", "there are %d; at most %d", len(r.Servers), maxServers)
	for i, s := range r.Servers {
		key := fmt.Sprintf("radius.servers[%d]", i)
		when(s.Name == "" || slices.ContainsFunc(r.Servers[:i], func(o AccessServer) bool { return o.Name == s.Name }), key+".name", "each access server needs a name of its own")
		_, err = netip.ParseAddrPort(s.Address)
		when(err != nil, key+".address", "%q is not an IP address and port; write for example 192.0.2.1:3799", s.Address)
		when(s.Secret == "" && s.SecretFile == "", key+".secret", "it is empty; set it, or secret_file")
	}
	return errors.Join(errs...)
}
