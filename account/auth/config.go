package auth

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Config holds the authentication settings, under the configuration key auth.
type Config struct {
	Scram       bool          `key:"scram" default:"false" reload:"yes" doc:"Also offer SCRAM-SHA-256. It works only with secrets that were set with --scram. Many mail servers, including Postfix, prefer it when it is offered, so enable it only if all customers have such secrets."`
	MaxChecks   int           `key:"max_concurrent_checks" default:"2" doc:"Maximum number of concurrent password checks, 1 to 64. Each uses 19 MiB of memory and about 50 ms of CPU time; further checks wait. One client address can use all slots but one."`
	CacheTTL    time.Duration `key:"cache_ttl" default:"10m" reload:"yes" doc:"How long a successful password check is cached, because mail servers log in for every message. Changing or removing a password still takes effect immediately. 0 disables the cache."`
	MaxFailures int           `key:"max_failures" default:"20" reload:"yes" doc:"Number of distinct wrong passwords per hour after which a client address is rate limited (454 4.7.0). The limit is ten times higher for an account that has logged in from that address before."`
	Trusted     []string      `key:"trusted_networks" default:"" reload:"yes" doc:"Addresses or networks that are exempt from login rate limiting, such as a webmail server that logs in for all customers."`
	Radius      RadiusConfig  `key:"radius" doc:"RADIUS authentication for accounts without a local password. If no servers are set, these accounts cannot log in."`
}

// RadiusConfig holds the settings for the provider's RADIUS servers.
type RadiusConfig struct {
	Servers              []RadiusServer `key:"servers" reload:"yes" doc:"RADIUS servers, tried in order. An unresponsive server moves to the end of the list for one minute."`
	Timeout              time.Duration  `key:"timeout" default:"2s" reload:"yes" doc:"Timeout for each request. Each server is tried twice. If none responds, the client gets a temporary failure (454), never a wrong-password error."`
	RecheckInterval      time.Duration  `key:"recheck_interval" default:"5m" reload:"yes" doc:"How often the password of an open connection or portal session is verified again, 10s to 24h. The session ends when RADIUS rejects it, but not when RADIUS does not answer. 0: never, which one-time passwords require."`
	Realm                string         `key:"realm" default:"" reload:"yes" doc:"Suffix appended to the login name, such as @example.net."`
	RequireAuthenticator bool           `key:"require_message_authenticator" default:"true" reload:"yes" doc:"Require a Message-Authenticator in responses. Without it, responses can be forged (CVE-2024-3596). FreeRADIUS sends it as of version 3.2.5."`
}

// RadiusServer is the address and shared secret of a RADIUS server.
type RadiusServer struct {
	Address    string `key:"address" default:"" doc:"HOST:PORT, usually port 1812."`
	Secret     string `key:"secret" default:"" secret:"yes" doc:"RADIUS shared secret."`
	SecretFile string `key:"secret_file" path:"read" default:"" doc:"File that contains the shared secret, as an alternative to secret."`
}

// String implements fmt.Stringer. It omits the secret.
func (s RadiusServer) String() string { return "server " + s.Address }

// GoString implements fmt.GoStringer. It omits the secret.
func (s RadiusServer) GoString() string { return s.String() }

const maxRadiusServers = 10

// Check reports all invalid settings. Each message begins with the setting's key.
func (c Config) Check() error {
	var errs []error
	rejectIf := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	rejectIf(c.MaxChecks < 1 || c.MaxChecks > 64, "max_concurrent_checks: %d is not allowed; use 1 to 64", c.MaxChecks)
	rejectIf(c.CacheTTL < 0 || c.CacheTTL > 24*time.Hour, "cache_ttl: %s is not allowed; use 0 to 24h", c.CacheTTL)
	rejectIf(c.MaxFailures < 3 || c.MaxFailures > 1_000_000, "max_failures: %d is not allowed; use 3 to 1000000", c.MaxFailures)
	_, err := mail.ParseNetworks(c.Trusted)
	rejectIf(err != nil, "trusted_networks: %v", err)
	r := c.Radius
	rejectIf(len(r.Servers) > maxRadiusServers, "radius.servers: too many servers (%d); the maximum is %d", len(r.Servers), maxRadiusServers)
	rejectIf(r.Timeout < 100*time.Millisecond || r.Timeout > 30*time.Second, "radius.timeout: %s is not allowed; use 100ms to 30s", r.Timeout)
	rejectIf(r.RecheckInterval != 0 && r.RecheckInterval < 10*time.Second || r.RecheckInterval > 24*time.Hour, "radius.recheck_interval: %s is not allowed; use 10s to 24h, or 0 for never", r.RecheckInterval)
	rejectIf(len(r.Realm) > 64 || strings.ContainsAny(r.Realm, " \t\r\n"), "radius.realm: use at most 64 characters and no whitespace")
	for i, s := range r.Servers {
		host, port, ok := strings.CutLast(s.Address, ":")
		rejectIf(!ok || host == "" || port == "", "radius.servers[%d].address: %q is not allowed; use HOST:PORT, usually port 1812", i, s.Address)
		rejectIf(s.Secret == "", "radius.servers[%d].secret: missing; set secret or secret_file", i)
	}
	return errors.Join(errs...)
}
