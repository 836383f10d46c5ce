package smtpd

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
)

// Config configures the MX listener. It is the "smtpd" section of the configuration.
type Config struct {
	Listen     []string `key:"listen" default:"127.0.0.1:2525" doc:"Listen addresses (host:port) for inbound mail. Port 0 selects a free port."`
	Postmaster string   `key:"postmaster" default:"" reload:"yes" doc:"Address that receives mail for <postmaster> without a domain and for postmaster at node.hostname (RFC 5321 section 4.5.1). It also receives mail for postmaster and abuse at node.provider_domains, unless an account has that name. This server must accept mail for the address. If it is empty or does not exist yet, the mail is stored in the mailbox of the postmaster account, which is created on first use; see \"bsmtpd mailbox list postmaster\"."`

	TLSCert string `key:"tls_cert" path:"read" default:"" doc:"PEM certificate chain file for STARTTLS. It is reloaded when it changes. Empty: use the ACME certificate if acme.directory is set; otherwise STARTTLS is not offered."`
	TLSKey  string `key:"tls_key" path:"read" default:"" doc:"PEM private key file for tls_cert."`
	host.ECDSAFiles

	MaxMessage    mail.Size `key:"max_message" default:"50MB" reload:"yes" doc:"Message size limit, as sent by the client. Larger messages are rejected with 552 5.3.4."`
	MaxRecipients int       `key:"max_recipients" default:"1000" reload:"yes" doc:"Maximum recipients per message. Further recipients get 452 4.5.3, and the client retries them separately."`
	MaxLine       int       `key:"max_line" default:"0" reload:"yes" doc:"Maximum line length in a message, in octets, excluding CRLF. Messages with longer lines are rejected with 550 5.6.0. RFC 5322 allows 998, but legitimate mail can exceed that. 0: unlimited."`
	BareNewline   string    `key:"bare_newline" default:"normalize" reload:"yes" doc:"Handling of line endings other than CRLF. normalize: convert a bare LF to CRLF, and a bare CR or NUL to a space. reject: reject the message with 550 5.5.2. In both modes only CRLF.CRLF ends a message, and mail is delivered with CRLF line endings."`
	MaxHeader     mail.Size `key:"max_header" default:"256KiB" reload:"yes" doc:"Maximum total size of a message's headers."`
	MaxHops       int       `key:"max_hops" default:"100" reload:"yes" doc:"Maximum Received headers in a message. A message with more is rejected as a mail loop with 554 5.4.6 (RFC 5321 section 6.3)."`

	MaxConnections int `key:"max_connections" default:"1000" reload:"yes" doc:"Maximum concurrent connections. At the limit, a new connection evicts one that has sent no mail for 10 seconds, from the IP address with the most such connections. If there is none, the new connection gets 421 4.7.0."`
	MaxPerAddress  int `key:"max_per_address" default:"100" reload:"yes" doc:"Maximum concurrent connections from one IPv4 address or IPv6 /64. Further connections get 421 4.7.0."`
	MaxMessages    int `key:"max_messages" default:"10000" reload:"yes" doc:"Maximum messages per connection. The client must then reconnect."`
	MaxErrors      int `key:"max_errors" default:"20" reload:"yes" doc:"Maximum invalid commands on a connection since its last accepted message. The connection is then closed with 421 4.7.0."`
	MaxRejected    int `key:"max_rejected_recipients" default:"200" reload:"yes" doc:"Maximum rejected recipients on a connection since its last accepted message. The connection is then closed with 421 4.7.0."`
	MaxJunk        int `key:"max_junk" default:"1000" reload:"yes" doc:"Maximum junk commands (such as NOOP, RSET, EHLO and VRFY) on a connection since its last accepted message. The connection is then closed with 421 4.7.0."`

	BodyBufferSize mail.Size `key:"body_buffer_size" default:"256KiB" reload:"yes" doc:"Size above which an incoming message is buffered in a temporary file when more than half of max_body_memory is in use. The other half is reserved for smaller messages."`
	MaxBodyMemory  mail.Size `key:"max_body_memory" default:"64MiB" reload:"yes" doc:"Memory for incoming messages across all connections. Recipients after a message's fourth also count, and may use up to half of it. Above 75 percent usage, messages of 16 KiB or more are buffered in temporary files. When it is exhausted, new messages and recipients get 452 4.3.1."`

	IdleTimeout    time.Duration `key:"idle_timeout" default:"5m" reload:"yes" doc:"Timeout for an idle client, and for receiving one command line. RFC 5321 section 4.5.3.2.7 recommends at least 5 minutes."`
	SessionTimeout time.Duration `key:"session_timeout" default:"2h" reload:"yes" doc:"Maximum duration of a connection."`
	DataGrace      time.Duration `key:"data_grace" default:"5m" reload:"yes" doc:"Time allowed for message data before min_rate is enforced."`
	MinRate        mail.Size     `key:"min_rate" default:"500" reload:"yes" doc:"Minimum average transfer rate after data_grace, in bytes per second."`
	WriteTimeout   time.Duration `key:"write_timeout" default:"1m" reload:"yes" doc:"Timeout for sending a reply to the client."`
	EnqueueTimeout time.Duration `key:"enqueue_timeout" default:"30s" reload:"yes" doc:"Timeout for storing a message. When it expires, the client gets 451 4.3.0."`
	StopTimeout    time.Duration `key:"stop_timeout" default:"10s" reload:"yes" doc:"Time allowed for incoming messages to finish during shutdown."`

	GreetWait           time.Duration `key:"greet_wait" default:"500ms" reload:"yes" doc:"Delay before the greeting (pregreet test). A client that sends data first is rejected with 554 5.5.1. 0: disabled."`
	GreetWaitExceptions []string      `key:"greet_wait_exceptions" default:"127.0.0.0/8,::1/128,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,169.254.0.0/16,fc00::/7,fe80::/10" reload:"yes" doc:"IP addresses and networks exempt from greet_wait."`
	Proxies             []string      `key:"proxies" default:"" reload:"yes" doc:"IP addresses and networks of load balancers. A PROXY protocol header (v1 or v2) is required from these and not accepted from other clients."`
}

// Values of bare_newline.
const (
	bareNewlineNormalize = "normalize"
	bareNewlineReject    = "reject"
)

// Upper bounds for settings. Larger values are assumed to be typos.
const (
	maxConnections = 100_000
	maxLineLimit   = 1 << 20
	maxSpillBytes  = 16 << 20
)

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	var errs []error
	addError := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf(key+": "+format, args...))
	}
	checkRange := func(key string, n, lo, hi int64) {
		if n < lo || n > hi {
			addError(key, "%d is not allowed; use %d to %d", n, lo, hi)
		}
	}
	checkDuration := func(key string, d, lo time.Duration) {
		if d < lo {
			addError(key, "%s is not allowed; use %s or more", d, lo)
		}
	}
	checkListen(c.Listen, addError)
	if c.Postmaster != "" {
		if _, err := mail.ParseAddress(c.Postmaster); err != nil {
			addError("postmaster", "%v", err)
		}
	}
	errs = append(errs, host.CheckCertFiles(c.TLSCert, c.TLSKey, c.ECDSAFiles))
	checkRange("max_message", int64(c.MaxMessage), 64<<10, spool.MaxBodyBytes-1<<20)
	checkRange("max_recipients", int64(c.MaxRecipients), 100, spool.MaxRecipients) // RFC 5321 section 4.5.3.1.8 requires 100
	if c.MaxLine != 0 {
		checkRange("max_line", int64(c.MaxLine), 998, maxLineLimit)
	}
	if c.BareNewline != bareNewlineNormalize && c.BareNewline != bareNewlineReject {
		addError("bare_newline", "unknown value %q; use normalize or reject", c.BareNewline)
	}
	checkRange("max_header", int64(c.MaxHeader), 16<<10, 16<<20)
	checkRange("max_hops", int64(c.MaxHops), 10, 1000)
	checkRange("max_connections", int64(c.MaxConnections), 1, maxConnections)
	checkRange("max_per_address", int64(c.MaxPerAddress), 1, maxConnections)
	checkRange("max_messages", int64(c.MaxMessages), 1, 1e9)
	checkRange("max_errors", int64(c.MaxErrors), 1, 1e6)
	checkRange("max_rejected_recipients", int64(c.MaxRejected), 1, 1e6)
	checkRange("max_junk", int64(c.MaxJunk), 10, 1e6)
	checkRange("body_buffer_size", int64(c.BodyBufferSize), chunkBytes, maxSpillBytes)
	checkRange("max_body_memory", int64(c.MaxBodyMemory), 1<<20, 1<<40)
	checkRange("min_rate", int64(c.MinRate), 1, 1<<30)
	checkDuration("idle_timeout", c.IdleTimeout, time.Second)
	checkDuration("session_timeout", c.SessionTimeout, time.Second)
	checkDuration("data_grace", c.DataGrace, time.Second)
	checkDuration("write_timeout", c.WriteTimeout, time.Second)
	checkDuration("enqueue_timeout", c.EnqueueTimeout, time.Second)
	checkDuration("stop_timeout", c.StopTimeout, 0)
	if c.GreetWait < 0 || c.GreetWait > time.Minute {
		addError("greet_wait", "%s is not allowed; use 0 to 1m", c.GreetWait)
	}
	if _, err := mail.ParseNetworks(c.GreetWaitExceptions); err != nil {
		addError("greet_wait_exceptions", "%v", err)
	}
	if _, err := mail.ParseNetworks(c.Proxies); err != nil {
		addError("proxies", "%v", err)
	}
	return errors.Join(errs...)
}

// checkListen reports malformed listen addresses, and wildcard addresses that conflict on the same port.
func checkListen(addresses []string, addError func(key, format string, args ...any)) {
	if len(addresses) == 0 {
		addError("listen", "no address; use a value such as 127.0.0.1:2525")
	}
	wildcards := map[string]string{} // wildcard address by port
	for _, a := range addresses {
		name, port, err := net.SplitHostPort(a)
		if err != nil {
			addError("listen", "%q is not host:port: %v", a, err)
			continue
		}
		if ip, _ := netip.ParseAddr(name); name != "" && !ip.IsUnspecified() || port == "0" {
			continue
		}
		if other, ok := wildcards[port]; ok {
			addError("listen", "%q and %q both bind port %s on all IPv4 and IPv6 addresses; use only \":%s\"", other, a, port, port)
		}
		wildcards[port] = a
	}
}

// settings is an immutable, parsed Config. A reload creates a new value, and each session keeps the one it started
// with.
type settings struct {
	Config
	Hostname   string
	greetSkip  networks
	proxies    networks
	postmaster mail.Address
	connConfig *strict.Config
}

func newSettings(c Config, hostname string) (*settings, error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	s := &settings{Config: c}
	s.greetSkip, _ = mail.ParseNetworks(c.GreetWaitExceptions)
	s.proxies, _ = mail.ParseNetworks(c.Proxies)
	if c.Postmaster != "" {
		s.postmaster, _ = mail.ParseAddress(c.Postmaster)
	}
	if s.Hostname = hostname; hostname == "" || sanitizeHelo(hostname) != hostname {
		s.Hostname = "localhost"
	}
	s.connConfig = s.newConnConfig()
	return s, nil
}

// networks is a list of IP networks. It is searched linearly, so it should be short.
type networks []netip.Prefix

func (n networks) contains(a netip.Addr) bool {
	for _, p := range n {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
