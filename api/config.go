package api

import (
	"errors"
	"fmt"
	"net"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config configures the HTTP API. It is the "api" section of the configuration.
type Config struct {
	Address string `key:"address" default:"127.0.0.1:8025" doc:"Listen address (host:port) for the HTTP API, metrics and health checks. If empty, they are served only on the admin socket in the data directory."`
	TLSCert string `key:"tls_cert" path:"read" default:"" doc:"PEM certificate chain file for HTTPS on api.address. It is reloaded when it changes. If empty, and acme.https does not apply, the API uses plain HTTP and tokens are sent unencrypted."`
	TLSKey  string `key:"tls_key" path:"read" default:"" doc:"PEM private key file for tls_cert."`
	host.ECDSAFiles

	TokenFile      string        `key:"token_file" path:"read" default:"" doc:"File of API tokens for TCP clients, one 'name scope sha256hex [account]' per line. The scope is admin, read, login or metrics, and sha256hex is the token's SHA-256 digest in hexadecimal. The optional account login restricts the token to that account. The file is reloaded on SIGHUP. If empty, the only token is the admin token created at first start, in the file api-token in the data directory." reload:"yes"`
	MXHosts        []string      `key:"mx_hosts" default:"" doc:"Hostnames that the MX records of customer domains must point to, in order of preference. If empty, this server's hostname is used." reload:"yes"`
	MaxConnections int           `key:"max_connections" default:"256" doc:"Maximum concurrent connections, counted separately for the admin socket and TCP. At the limit, a new connection evicts one that is idle, unauthenticated, or over a customer's or partner's share (one eighth each, three quarters in total). If none can be evicted, the new connection gets 503."`
	MaxImport      mail.Size     `key:"max_import" default:"1GiB" doc:"Maximum size of an imported file. All but its first 8 MiB are held in the data directory during the import." reload:"yes"`
	ReadTimeout    time.Duration `key:"read_timeout" default:"30s" doc:"Timeout for reading the next part of a request." reload:"yes"`
	WriteTimeout   time.Duration `key:"write_timeout" default:"60s" doc:"Timeout for writing the next part of a response." reload:"yes"`
	ProbeTimeout   time.Duration `key:"probe_timeout" default:"5s" doc:"Timeout in 'account explain' and 'domain check' for DNS lookups and for the test connection to a customer's server." reload:"yes"`

	MetricsRequireToken bool `key:"metrics_require_token" default:"false" reload:"yes" doc:"Require a token for /metrics on api.address. The token needs scope metrics, read or admin, and must not be restricted to an account. The admin socket, /healthz and /readyz never require a token."`

	HelpdeskRelease bool `key:"helpdesk_release" default:"false" reload:"yes" doc:"Let the help desk release quarantined spam to its recipients, without reading it. Mail that is quarantined for any other reason needs an operator."`

	Mailboxes MailboxAllowance `key:"mailboxes" doc:"The user mailboxes that a customer or partner may add to an account without an allowance of its own. Operators are not limited."`

	RateLimit RateLimits `key:"rate_limit" doc:"Requests per minute that each node accepts from an authenticated client on api.address. Excess requests get 429. A full minute's allowance may be used in one burst, and a portal page counts as one request. 0 disables a limit."`
}

// MailboxAllowance is the configuration file's form of the default directory.Allowance.
type MailboxAllowance struct {
	Max   int       `key:"max" default:"5" reload:"yes" doc:"Number of mailboxes. With 0, only operators add mailboxes."`
	Space mail.Size `key:"space" default:"100MiB" reload:"yes" doc:"Sum of their quotas. By default, a new mailbox gets an equal share."`
}

func (m MailboxAllowance) allowance() directory.Allowance {
	return directory.Allowance{Mailboxes: m.Max, Space: int64(m.Space)}
}

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	var errs []error
	if c.Address != "" {
		if _, _, err := net.SplitHostPort(c.Address); err != nil {
			errs = append(errs, fmt.Errorf("address: %q is not host:port; use a value such as 127.0.0.1:8025", c.Address))
		}
	}
	errs = append(errs, host.CheckCertFiles(c.TLSCert, c.TLSKey, c.ECDSAFiles))
	if c.MaxConnections < 1 || c.MaxConnections > 65536 {
		errs = append(errs, fmt.Errorf("max_connections: %d is not allowed; use 1 to 65536", c.MaxConnections))
	}
	if c.MaxImport < 1 {
		errs = append(errs, errors.New("max_import: 0 is not allowed; use 1B or more"))
	}
	if m := c.Mailboxes; m.Max < 0 || m.Max > directory.MaxMailboxes {
		errs = append(errs, fmt.Errorf("mailboxes.max: %d is not allowed; use 0 to %d", m.Max, directory.MaxMailboxes))
	} else if int64(m.Space) < int64(m.Max) || int64(m.Space) > directory.MaxQuota {
		errs = append(errs, fmt.Errorf("mailboxes.space: %s is not allowed for %d mailboxes; use a size such as 1GiB", m.Space, m.Max))
	}
	for _, h := range c.MXHosts {
		if _, err := mail.ParseDomain(h); err != nil {
			errs = append(errs, fmt.Errorf("mx_hosts: %q is not a host name: %w", h, err))
		}
	}
	for _, d := range []struct {
		key string
		v   time.Duration
	}{{"read_timeout", c.ReadTimeout}, {"write_timeout", c.WriteTimeout}, {"probe_timeout", c.ProbeTimeout}} {
		if d.v < 100*time.Millisecond || d.v > time.Hour {
			errs = append(errs, fmt.Errorf("%s: %s is not allowed; use 100ms to 1h", d.key, d.v))
		}
	}
	return errors.Join(append(errs, c.RateLimit.check())...)
}
