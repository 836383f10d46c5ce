package delivery

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
)

// Config holds the delivery settings. All except Resolver can be reloaded while the server runs. A session uses the
// settings that were in effect when it started.
type Config struct {
	Sessions                  int             `key:"sessions" default:"200" range:"1..20000" doc:"Maximum number of concurrent delivery sessions on this node. Each further connection of a session counts as one, and closes when other queues need its slot. Scheduled retries and sweeps, which mostly find servers offline, can use only three quarters of them." reload:"yes"`
	SessionsPerNetwork        int             `key:"sessions_per_network" default:"20" range:"0..20000" doc:"Maximum number of concurrent delivery sessions to one network (IPv4 /24, IPv6 /64). Further connections count too, but in a cluster only those of the same node. Applies to accounts whose route is an IP address. 0 means no limit." reload:"yes"`
	MaxWaiting                int             `key:"max_waiting" default:"200000" range:"100..10000000" doc:"Maximum number of queues on the scheduler's waiting list. Further queues wait in the spool." reload:"yes"`
	MaxConnecting             int             `key:"max_connecting" default:"2000" range:"0..20000" doc:"Maximum number of outbound sessions that are still waiting to connect. They do not count toward delivery.sessions. Above this limit, the connect timeout of the oldest drops to 3.2 seconds per address." reload:"yes"`
	ConnectionsPerDestination int             `key:"connections_per_destination" default:"20" range:"1..1000" doc:"Maximum number of concurrent connections to one set of remote MX hosts or to a smarthost that smarthost_rules chooses by destination, however many domains it serves. Concurrency starts at 5, increases while mail is accepted, and decreases when the receiver throttles." reload:"yes"`
	SourceAddresses           []string        `key:"source_addresses" default:"" doc:"Source IPs for deliveries, used in rotation. Customers must allow them in their firewalls. If all are in one address family, servers in the other family are not tried. If empty, the system chooses." reload:"yes"`
	PublicAddresses           []netip.Addr    `key:"public_addresses" default:"" doc:"Source IPs as other servers see them, behind NAT or if the system chooses. They are never bound. Setup instructions, SPF records and DNSBL checks use them and any public source_addresses." reload:"yes"`
	OwnNetworks               []string        `key:"own_networks" default:"" doc:"Private networks to which outbound mail may be delivered, such as 10.1.0.0/16. Outbound mail is never sent to other private addresses, loopback addresses or address literals, regardless of DNS. This check does not apply to customer routes or smarthosts." reload:"yes"`
	AlwaysTLS                 []string        `key:"always_tls" default:"google.com,googlemail.com,outlook.com,mx.microsoft,yahoodns.net,icloud.com,protonmail.ch,gmx.net,web.de,t-online.de" doc:"Remote mail servers that require TLS, by parent domain: google.com matches aspmx.l.google.com. For other servers, delivery falls back to cleartext if TLS is missing or broken, unless DANE or MTA-STS forbids it." reload:"yes"`
	TLSReports                string          `key:"tls_reports" default:"" doc:"Sender and contact address for daily TLS reports to remote domains that request them (TLS-RPT, RFC 8460). Use a monitored mailbox. If empty, no reports are sent." reload:"yes"`
	Resolver                  []string        `key:"resolver" default:"" doc:"Addresses of the DNS resolvers for all lookups, with optional ports. filter.lookups.resolver and dnswatch.resolvers override it for their own lookups. Names of cluster peers, scanners and RADIUS servers may also come from /etc/hosts or the system resolver. A busy server should run a local caching resolver. If empty, the system resolvers are used."`
	Smarthost                 string          `key:"smarthost" default:"" doc:"Smarthost (relayhost) for outbound mail that matches no entry of smarthost_rules, as a route: [smtps://][USER@]HOST[:PORT][/OPTION]... See doc/howto/relay.md. If empty, that mail is delivered to the MX hosts of the recipient's domain." reload:"yes"`
	SmarthostUser             string          `key:"smarthost_user" default:"" doc:"User name for SMTP AUTH (PLAIN or LOGIN) at the smarthost. If authentication fails, mail is deferred." reload:"yes"`
	SmarthostPassword         string          `key:"smarthost_password" default:"" secret:"yes" doc:"Password for the user at the smarthost." reload:"yes"`
	SmarthostPasswordFile     string          `key:"smarthost_password_file" path:"read" default:"" doc:"File that contains the password, as an alternative to smarthost_password." reload:"yes"`
	SmarthostTLS              string          `key:"smarthost_tls" default:"" doc:"TLS policy for the smarthost: verify (valid certificate), require (any certificate), opportunistic or none. If empty, it is verify with smarthost_user and opportunistic without. Any other value than verify lets an attacker on the network obtain the password. Port 465 uses implicit TLS." reload:"yes"`
	SmarthostRules            []SmarthostRule `key:"smarthost_rules" doc:"Smarthosts for certain destinations or senders. The first matching entry applies. A message matches if its recipient matches domains or mx, and its sender matches senders or accounts. An omitted pair matches all mail." reload:"yes"`
	ReplyRules                []string        `key:"reply_rules" default:"" doc:"Rules for handling SMTP replies from large providers, applied before the built-in rules. One rule per entry, such as: google 421 \"4.7.28\" slow. See doc/howto/relay.md for the syntax." reload:"yes"`
	Bandwidth                 mail.Size       `key:"bandwidth" default:"0" doc:"Bandwidth limit for message data across all deliveries from this node, in bytes per second. 0 means no limit." reload:"yes"`
	StopTimeout               time.Duration   `key:"stop_timeout" default:"20s" range:"0s..10m" doc:"Time allowed at shutdown for messages in flight to finish." reload:"yes"`

	session.Config

	ClientCerts []ClientCertConfig `key:"client_certificates" reload:"yes" doc:"TLS client certificates that routes and smarthosts select with /cert=NAME. Use the same names on all nodes. The name server always selects the MX listener's certificate."`
}

// Check returns all errors in the settings that have no range.
func (c Config) Check() error {
	_, sourcesErr := smtpclient.ParseSources(c.SourceAddresses)
	_, networksErr := smtpclient.ParseOwnNetworks(c.OwnNetworks)
	_, resolverErr := c.resolverAddrs()
	_, smarthostsErr := c.smarthosts()
	errs := []error{sourcesErr, networksErr, resolverErr, smarthostsErr}
	addErr := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.Bandwidth != 0 && c.Bandwidth < 1024 {
		addErr("bandwidth: %s per second is not allowed; use 0 for no limit, or 1KiB or more", c.Bandwidth)
	}
	for _, a := range c.PublicAddresses {
		if !a.IsGlobalUnicast() {
			addErr("public_addresses: other servers cannot see %s; use a value such as 192.0.2.25", a)
		}
	}
	if _, err := providers.New(c.ReplyRules); err != nil {
		addErr("reply_rules: %w", err)
	}
	for _, d := range c.AlwaysTLS {
		if _, err := mail.ParseDomain(d); err != nil {
			addErr("always_tls: %w", err)
		}
	}
	c.checkClientCerts(addErr)
	if c.TLSReports != "" {
		if _, err := mail.ParseAddress(c.TLSReports); err != nil {
			addErr("tls_reports: %w; use an address such as tls-reports@provider.example", err)
		}
	}
	return errors.Join(errs...)
}

// WithResolver returns a Host that uses Resolver for its lookups, or h if Resolver is empty.
func (c *Config) WithResolver(h host.Host) host.Host {
	if servers, err := c.resolverAddrs(); err == nil && len(servers) > 0 {
		return h.WithResolver(host.NewDNS(servers))
	}
	return h
}

// resolverAddrs parses Resolver. The default port is 53.
func (c *Config) resolverAddrs() (out []netip.AddrPort, err error) {
	for _, text := range c.Resolver {
		ap, err := netip.ParseAddrPort(text)
		if a, aerr := netip.ParseAddr(text); aerr == nil {
			ap, err = netip.AddrPortFrom(a, 53), nil
		}
		if err != nil || ap.Port() == 0 {
			return nil, fmt.Errorf("resolver: %q is not a valid resolver address; use a value such as 127.0.0.1 or 127.0.0.1:5353", text)
		}
		out = append(out, ap)
	}
	return out, nil
}

// limits returns the configured limits for the agenda.
func (c *Config) limits() AgendaLimits {
	return AgendaLimits{Sessions: c.Sessions, Background: backgroundShare(c.Sessions), PerNetwork: c.SessionsPerNetwork, PerDestination: c.ConnectionsPerDestination, MaxWaiting: c.MaxWaiting}
}

// backgroundShare returns how many of the given session slots scheduled retries and sweeps may use.
func backgroundShare(sessions int) int { return max(1, sessions*3/4) }
