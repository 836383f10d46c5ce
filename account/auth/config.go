package auth

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Config is how customers sign in, under the key signin.
type Config struct {
	Scram    bool          `key:"scram" default:"false" reload:"yes" doc:"Offer SCRAM-SHA-256, too. Only secrets that were set with --scram work with it, and many mail servers choose it wherever it is offered, Postfix among them: then those of all customers must be of that kind."`
	Checks   int           `key:"checks" default:"2" doc:"Passwords that are checked at the same time, 1 to 64. Each takes 19 MiB of memory and a processor for some 50 ms; the next ones wait. One address uses at most all but one of them."`
	Remember time.Duration `key:"remember" default:"10m" reload:"yes" doc:"A password that was right is not checked again for this long, for mail servers log in for every message. A changed or removed password counts at once all the same. 0: each time."`
	Guesses  int           `key:"guesses" default:"20" reload:"yes" doc:"Different wrong passwords in an hour after which an address is made to wait before each further one, and is told so (454 4.7.0). Whoever has logged in from there before may make ten times as many."`
	Trusted  []string      `key:"trusted" default:"" reload:"yes" doc:"Addresses or networks that are never made to wait, such as a webmail server that logs in for all customers."`
	Radius   Radius        `key:"radius" doc:"The RADIUS servers that know the passwords of accounts that have none here. Empty: those cannot log in."`
}

// Radius is the settings of the provider's RADIUS servers.
type Radius struct {
	Servers       []RadiusServer `key:"servers" reload:"yes" doc:"They are asked in this order; who does not answer is asked last for a minute."`
	Timeout       time.Duration  `key:"timeout" default:"2s" reload:"yes" doc:"How long each is waited for. Each is asked twice. When none has answered, the customer is told to come again (454), never that his password is wrong."`
	Recheck       time.Duration  `key:"recheck" default:"5m" reload:"yes" doc:"How often the password of an open connection or portal session is verified again, 10s to 24h. The session ends when RADIUS rejects it, but not when RADIUS does not answer. 0: never, which one-time passwords require."`
	Realm         string         `key:"realm" default:"" reload:"yes" doc:"What is put behind the login, such as @example.net. Empty: nothing."`
	Authenticator bool           `key:"authenticator" default:"true" reload:"yes" doc:"Believe only answers with a Message-Authenticator. Servers that do not send it are open to forgery (CVE-2024-3596); FreeRADIUS does since 3.2.5."`
}

// RadiusServer is one server.
type RadiusServer struct {
	Address    string `key:"address" default:"" doc:"HOST:PORT, usually port 1812."`
	Secret     string `key:"secret" default:"" secret:"yes" doc:"The secret shared with the server."`
	SecretFile string `key:"secret_file" path:"read" default:"" doc:"File that holds the secret, instead of secret."`
}

// String leaves the secret out.
func (s RadiusServer) String() string { return "server " + s.Address }

// GoString leaves the secret out.
func (s RadiusServer) GoString() string { return s.String() }

const maxRadiusServers = 10

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(c.Checks < 1 || c.Checks > 64, "checks: %d is not allowed; use 1 to 64", c.Checks)
	bad(c.Remember < 0 || c.Remember > 24*time.Hour, "remember: %s is not allowed; use 0 to 24h", c.Remember)
	bad(c.Guesses < 3 || c.Guesses > 1_000_000, "guesses: %d is not allowed; use 3 to 1000000", c.Guesses)
	_, err := mail.ParseNetworks(c.Trusted)
	bad(err != nil, "trusted: %v", err)
	r := c.Radius
	bad(len(r.Servers) > maxRadiusServers, "radius.servers: %d servers are more than %d", len(r.Servers), maxRadiusServers)
	bad(r.Timeout < 100*time.Millisecond || r.Timeout > 30*time.Second, "radius.timeout: %s is not allowed; use 100ms to 30s", r.Timeout)
	bad(r.Recheck != 0 && r.Recheck < 10*time.Second || r.Recheck > 24*time.Hour, "radius.recheck: %s is not allowed; use 10s to 24h, or 0 for never", r.Recheck)
	bad(len(r.Realm) > 64 || strings.ContainsAny(r.Realm, " \t\r\n"), "radius.realm: use at most 64 characters without space")
	for i, s := range r.Servers {
		host, port, ok := cutPort(s.Address)
		bad(!ok || host == "" || port == "", "radius.servers[%d].address: %q is not allowed; use HOST:PORT, usually port 1812", i, s.Address)
		bad(s.Secret == "", "radius.servers[%d].secret: is empty; set secret or secret_file", i)
	}
	return errors.Join(errs...)
}

func cutPort(address string) (host, port string, ok bool) {
	i := strings.LastIndexByte(address, ':')
	if i < 0 {
		return "", "", false
	}
	return address[:i], address[i+1:], true
}
