// Package relay holds the replicated state that governs customers' outbound mail: who may send (Client, Server),
// sending limits (Plan, Submission, Usage), sender reputation (Reputation), signing keys (DKIM) and forwards
// (Forward). Reader reads this state.
//
// The package is deterministic: the caller supplies the state and the time. filter/outbound checks the limits
// before a message is accepted. The command that stores the message checks them again, so that they are exact
// across all nodes.
package relay

import (
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/mail"
)

// Client identifies a sender by account and server. The user of a mailbox that belongs to an account is a client of
// their own, with the mailbox's login.
type Client struct {
	Login mail.Login `cbor:"1,keyasint"`
	// registered IP address or sending account name; empty if the account's own password was used
	Server string `cbor:"2,keyasint,omitempty"`
}

// String returns the client in the form "jansen/exchange", which is also the user name of a sending account.
func (c Client) String() string {
	if c.Server == "" {
		return string(c.Login)
	}
	return string(c.Login) + "/" + c.Server
}

// ParseClient parses the format of Client.String.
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

// MaxServerNameBytes is the maximum length of a server name.
const MaxServerNameBytes = 45

// ParseServerName returns the canonical form of a server name: an IP address as formatted by netip, or a lower-case
// name.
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

// ServerNameForAddr returns the name of a server that is identified by its IP address.
func ServerNameForAddr(a netip.Addr) (string, error) {
	a = a.Unmap()
	if !a.IsValid() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() {
		return "", fmt.Errorf("%s cannot be the address of a customer's server", a)
	}
	return a.String(), nil
}
