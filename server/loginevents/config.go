package loginevents

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// DefaultSecret is the RADIUS secret of an unconfigured node. It is publicly known, so it is allowed only for
// loopback clients.
const DefaultSecret = "testing123"

const maxClients = 4096

// Config configures the sources of login events. The HTTP hook is part of the API.
type Config struct {
	StripRealm bool          `key:"strip_realm" default:"true" reload:"yes" doc:"Strip the realm from login names, so that jansen@example.net and EXAMPLE\\jansen become jansen. If disabled, such names are treated as unknown logins."`
	SessionTTL time.Duration `key:"session_ttl" default:"48h" reload:"yes" doc:"Time without events after which a session expires, on the assumption that its Stop was lost. An Interim-Update restores the session. Set this longer than the interim interval, or longer than the longest session if the NAS sends no interim updates. 0: sessions last until a Stop or a NAS restart. The leader's value applies to the whole cluster."`
	Radius     Radius        `key:"radius" doc:"RADIUS accounting (RFC 2866). A request is acknowledged only after its event is committed, so the NAS retransmits it after a failure."`
	Files      Files         `key:"files" doc:"Login event files that scripts drop into a directory. Write each file, then rename it to NAME.login. It contains lines such as \"start jansen 192.0.2.10\" and \"stop jansen\"."`
}

// Radius configures the RADIUS accounting server.
type Radius struct {
	Listen    string        `key:"listen" default:"127.0.0.1:18130" doc:"UDP address and port for accounting requests. Empty: RADIUS is disabled."`
	Clients   []Client      `key:"clients" reload:"yes" doc:"Clients allowed to send requests. The most specific matching network applies. Empty: localhost with the publicly known secret testing123, suitable only for testing."`
	Workers   int           `key:"workers" default:"256" doc:"Maximum concurrent requests, 1 to 1024. Each waits for a Raft commit, so this limits the login rate."`
	QueueSize int           `key:"queue" default:"4096" doc:"Maximum requests waiting for a worker, 1 to 1000000. Further requests are dropped and counted, and the NAS retransmits them."`
	Timeout   time.Duration `key:"timeout" default:"5s" doc:"Timeout for committing an event. A request that times out gets no response."`
}

// Client configures one network access server (NAS), or a network of them.
type Client struct {
	Network    string `key:"network" default:"" doc:"Address or network, for example 192.0.2.1 or 192.0.2.0/24."`
	Secret     string `key:"secret" default:"" secret:"yes" doc:"The secret shared with the client."`
	SecretFile string `key:"secret_file" path:"read" default:"" doc:"File containing the secret. Alternative to secret."`
}

// String describes the client without its secret.
func (c Client) String() string { return "client " + c.Network }

// GoString describes the client without its secret.
func (c Client) GoString() string { return c.String() }

// Files configures the directory that is watched for login files.
type Files struct {
	Dir            string        `key:"dir" path:"drop" default:"logins" doc:"Directory to watch, absolute or relative to the data directory. Invalid files are moved to its bad/ subdirectory, along with a file that gives the reason. Empty: disabled."`
	RescanInterval time.Duration `key:"rescan_interval" default:"10s" doc:"How often to rescan the directory, in addition to file system notifications."`
}

// defaultClients returns the clients used if none are configured.
func defaultClients() []Client {
	return []Client{{Network: "127.0.0.0/8", Secret: DefaultSecret}, {Network: "::1/128", Secret: DefaultSecret}}
}

// Warnings describes settings that are valid but should be changed. Each warning starts with the configuration key.
func (c Config) Warnings() (warnings []string) {
	r := c.Radius
	usesDefault := func(cl Client) bool { return cl.Secret == DefaultSecret }
	if r.Listen != "" && (len(r.Clients) == 0 || slices.ContainsFunc(r.Clients, usesDefault)) {
		warnings = append(warnings, "radius.clients: the secret "+DefaultSecret+" is publicly known, so any local program can forge login events; "+
			"set a new secret (openssl rand -hex 16) here and in FreeRADIUS, or leave login.radius.listen empty if you do not use RADIUS accounting")
	}
	listen, _ := netip.ParseAddrPort(r.Listen)
	remote := slices.IndexFunc(r.Clients, func(cl Client) bool {
		network, err := parseNetwork(cl.Network)
		return err == nil && !isLoopback(network) && !network.Contains(listen.Addr())
	})
	if listen.Addr().IsLoopback() && remote >= 0 {
		warnings = append(warnings, fmt.Sprintf(`radius.listen: %s cannot reach the loopback address %s; listen on ":%d" instead`, r.Clients[remote], listen, listen.Port()))
	}
	return warnings
}

// Check reports all invalid settings. Each error starts with the configuration key.
func (c Config) Check() error {
	var errs []error
	add := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
	}
	r := c.Radius
	if r.Listen != "" {
		hostname, _, err := net.SplitHostPort(r.Listen)
		switch ip, _ := netip.ParseAddr(hostname); {
		case err != nil:
			add("radius.listen", "%q is not an address and port; use a value such as 127.0.0.1:18130", r.Listen)
		case len(r.Clients) == 0 && !ip.IsLoopback() && hostname != "localhost":
			add("radius.clients", "list each NAS and its secret when login.radius.listen is not a loopback address (%s)", r.Listen)
		}
	}
	if _, err := newClients(r.Clients); err != nil {
		errs = append(errs, err)
	}
	if r.Workers < 1 || r.Workers > 1024 {
		add("radius.workers", "%d is not allowed; use 1 to 1024", r.Workers)
	}
	if r.QueueSize < 1 || r.QueueSize > 1_000_000 {
		add("radius.queue", "%d is not allowed; use 1 to 1000000", r.QueueSize)
	}
	if r.Timeout < 100*time.Millisecond || r.Timeout > time.Minute {
		add("radius.timeout", "%s is not allowed; use 100ms to 1m", r.Timeout)
	}
	if c.SessionTTL != 0 && (c.SessionTTL < time.Hour || c.SessionTTL > 365*24*time.Hour) {
		add("session_ttl", "%s is not allowed; use 1h to 8760h, or 0 for never", c.SessionTTL)
	}
	if c.Files.RescanInterval < time.Second || c.Files.RescanInterval > time.Hour {
		add("files.rescan_interval", "%s is not allowed; use 1s to 1h", c.Files.RescanInterval)
	}
	return errors.Join(errs...)
}
