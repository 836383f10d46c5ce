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

// Config holds the settings under the configuration key access.
type Config struct {
	Test   TestConfig   `key:"test" doc:"Open relay tests of customer servers. Use the same values on all nodes."`
	Radius RadiusConfig `key:"radius" doc:"Filtering and disconnecting customers' sessions through RADIUS (RFC 5176). Use the same values on all nodes."`

	CloseOverdue bool `key:"close_overdue" default:"false" reload:"yes" doc:"Close the ADSL line of a customer automatically when they miss the deadline of an abuse case: its sessions are disconnected and its logins are refused. If false, an operator closes it with \"bsmtpd port25 close-line\". Use the same value on all nodes."`
}

// TestConfig holds the settings of open relay tests.
type TestConfig struct {
	Domain   string        `key:"domain" default:"" reload:"yes" doc:"Dedicated provider domain for the sender and recipient of test messages. Its MX records must point to this cluster. If empty, open relay tests are disabled."`
	Networks []string      `key:"networks" default:"" reload:"yes" doc:"Networks of customer lines, such as 192.0.2.0/24. Addresses outside them are never tested, even if a customer has registered them."`
	Source   []string      `key:"source" default:"" reload:"yes" doc:"Source IPs for tests from this node, one for IPv4 and one for IPv6. Servers in an address family without a source IP are not tested. The firewall and line filter must let these addresses through, and customers must not intentionally relay for them. If empty, the system chooses."`
	Port     int           `key:"port" default:"25" reload:"yes" doc:"Port to test."`
	Pause    time.Duration `key:"pause" default:"5s" reload:"yes" doc:"Pause between the seven recipient addresses that a test tries. At most 30s."`
	Interval time.Duration `key:"interval" default:"90d" reload:"yes" doc:"Interval between routine tests of each server, at least 30d. One server is tested per minute. If 0, servers are tested only on request and after a complaint."`
}

// RadiusConfig holds the settings of CoA and Disconnect requests.
type RadiusConfig struct {
	Filter        string         `key:"filter" default:"mail-closed" reload:"yes" doc:"Filter-Id for a blocked line. Each NAS must define a filter with this name that allows only the provider's servers to reach port 25."`
	UnblockFilter string         `key:"unblock_filter" default:"" reload:"yes" doc:"Filter-Id applied to a session when its block is lifted. If empty, the session is disconnected, and the customer reconnects without a filter."`
	Servers       []AccessServer `key:"servers" reload:"yes" doc:"Access servers (NAS) that accept CoA and Disconnect requests. Requests are sent only to these."`
}

// AccessServer is a NAS that accepts CoA and Disconnect requests.
type AccessServer struct {
	Name       string `key:"name" default:"" doc:"Name of the NAS in RADIUS accounting, as shown by \"bsmtpd login list\": its NAS-Identifier, or else its address."`
	Address    string `key:"address" default:"" doc:"Address and port for CoA and Disconnect requests, such as 192.0.2.1:3799."`
	Secret     string `key:"secret" default:"" secret:"yes" doc:"RADIUS shared secret."`
	SecretFile string `key:"secret_file" path:"read" default:"" doc:"File that contains the shared secret, as an alternative to secret."`
}

// String implements fmt.Stringer. It omits the secret.
func (s AccessServer) String() string { return "access server " + s.Name }

// GoString implements fmt.GoStringer. It omits the secret.
func (s AccessServer) GoString() string { return s.String() }

// Limits of the settings.
const (
	maxPause        = 30 * time.Second
	minTestInterval = 30 * 24 * time.Hour
	maxServers      = 4096
	maxFilterName   = 253 // bytes; the maximum size of a RADIUS attribute value
)

// Check reports all invalid settings. Each message begins with the setting's key.
func (c Config) Check() error {
	var errs []error
	failIf := func(invalid bool, key, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
		}
	}
	t, r := &c.Test, &c.Radius
	_, err := mail.ParseDomain(t.Domain)
	failIf(t.Domain != "" && err != nil, "test.domain", "%v", err)
	_, err = smtpclient.ParseOwnNetworks(t.Networks)
	failIf(err != nil, "test.networks", "%v", err)
	failIf(t.Domain != "" && len(t.Networks) == 0, "test.networks", "list the networks of your customer lines; only servers in your own networks may be tested")
	_, err = smtpclient.ParseSources(t.Source)
	failIf(err != nil, "test.source", "%q contains an invalid source IP; use a value such as 198.51.100.26", t.Source)
	failIf(t.Port < 1 || t.Port > 65535, "test.port", "%d is not allowed; use 1 to 65535", t.Port)
	failIf(t.Pause < 0 || t.Pause > maxPause, "test.pause", "%s is not allowed; use 0 to %s", t.Pause, maxPause)
	failIf(t.Interval != 0 && t.Interval < minTestInterval, "test.interval", "%s is too short for routine tests; use 30d or more, or 0 to disable them", t.Interval)
	failIf(r.Filter == "" || len(r.Filter) > maxFilterName, "radius.filter", "use a name of 1 to %d bytes", maxFilterName)
	failIf(len(r.UnblockFilter) > maxFilterName || r.UnblockFilter != "" && r.UnblockFilter == r.Filter, "radius.unblock_filter", "must differ from radius.filter and be at most %d bytes long", maxFilterName)
	failIf(len(r.Servers) > maxServers, "radius.servers", "too many servers (%d); the maximum is %d", len(r.Servers), maxServers)
	for i, s := range r.Servers {
		key := fmt.Sprintf("radius.servers[%d]", i)
		failIf(s.Name == "" || slices.ContainsFunc(r.Servers[:i], func(o AccessServer) bool { return o.Name == s.Name }), key+".name", "each NAS needs a unique name")
		_, err = netip.ParseAddrPort(s.Address)
		failIf(err != nil, key+".address", "%q is not an IP address and port; use a value such as 192.0.2.1:3799", s.Address)
		failIf(s.Secret == "" && s.SecretFile == "", key+".secret", "missing; set secret or secret_file")
	}
	return errors.Join(errs...)
}
