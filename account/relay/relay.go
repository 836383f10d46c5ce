// Package relay decides what customers may send to the world: who they are, how much they may
// send, and how far their servers are trusted.
//
// It is pure: rows and the time are given to it. filter/outbound asks it before a message is taken, and
// the command that stores the message asks once more, so that limits are exact over all nodes.
package relay

import (
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/mail"
)

// Client is who sends: an account, by one of its servers.
type Client struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Server string     `cbor:"2,keyasint,omitempty"` // a registered address, or the name of a sending account; empty: the account itself, by its password
}

// String is the client as people write it, and as a sending account signs in: jansen/exchange.
func (c Client) String() string {
	if c.Server == "" {
		return string(c.Login)
	}
	return string(c.Login) + "/" + c.Server
}

// ParseClient reads what String wrote.
func ParseClient(s string) (Client, error) {
	name, server, hasServer := strings.Cut(s, "/")
	login, err := mail.ParseLogin(name)
	if err != nil {
		return Client{}, err
	}
	if !hasServer {
		return Client{Login: login}, nil
	}
	server, err = ParseServerName(server)
	return Client{Login: login, Server: server}, err
}

// MaxServerNameBytes bounds the name of a server.
const MaxServerNameBytes = 45

// ParseServerName gives the name of a server in its canonical form: an address as netip writes it, or
// a word in lower case.
func ParseServerName(s string) (string, error) {
	if a, err := netip.ParseAddr(s); err == nil {
		return ServerNameForAddr(a)
	}
	s = strings.ToLower(s)
	bad := strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' && r != '_' && r != '.'
	})
	if s == "" || len(s) > MaxServerNameBytes || bad || !strings.ContainsFunc(s, func(r rune) bool { return r >= 'a' && r <= 'z' }) {
		return "", fmt.Errorf("server %q is neither an IP address nor a name; a name has 1 to %d characters (a-z, digits, - _ .), at least one of them a-z", s, MaxServerNameBytes)
	}
	return s, nil
}

// ServerNameForAddr gives the name of a server that is known by its address.
func ServerNameForAddr(a netip.Addr) (string, error) {
	a = a.Unmap()
	if !a.IsValid() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() {
		return "", fmt.Errorf("%s cannot be the address of a customer's server", a)
	}
	return a.String(), nil
}
