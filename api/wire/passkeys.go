package wire

import (
	"net"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// PasskeySite says where passkeys are good, by the address of the pages: the origin as browsers write it, and
// the host. Both are empty where browsers have none: they want a name, and TLS unless it is this machine's.
func PasskeySite(address string) (origin, host string) {
	u, err := url.Parse(address)
	if err != nil {
		return "", ""
	}
	host = strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	_, parseErr := netip.ParseAddr(host)
	local := host == "localhost" || strings.HasSuffix(host, ".localhost")
	if host == "" || parseErr == nil || u.Scheme != "https" && !(u.Scheme == "http" && local) {
		return "", ""
	}
	origin = u.Scheme + "://" + host
	if port := u.Port(); port != "" && port != map[string]string{"https": "443", "http": "80"}[u.Scheme] {
		origin = u.Scheme + "://" + net.JoinHostPort(host, port)
	}
	return origin, host
}

// Passkey is one that somebody has.
type Passkey struct {
	ID    string    `json:"id" doc:"passkey ID, used to remove it"`
	Name  string    `json:"name" doc:"name chosen by the user"`
	Since time.Time `json:"since"`
	Used  time.Time `json:"used,omitzero" doc:"time of the last login with this passkey"`
}

// PasskeyQuestion is what a browser asks a passkey (navigator.credentials.get).
type PasskeyQuestion struct {
	Challenge []byte `json:"challenge"`
	Host      string `json:"host" doc:"relying party ID"`
}

// NewPasskeyQuestion is what a browser needs to make a passkey (navigator.credentials.create). The device has
// to keep it by itself, and to ask who uses it.
type NewPasskeyQuestion struct {
	PasskeyQuestion
	User       []byte   `json:"user" doc:"opaque WebAuthn user handle"`
	Name       string   `json:"name"`
	Algorithms []int    `json:"algorithms" doc:"COSE algorithm identifiers"`
	Have       [][]byte `json:"have" doc:"credential IDs of the user's existing passkeys"`
}

// PutPasskey adds a passkey.
type PutPasskey struct {
	Name          string `json:"name" doc:"name chosen by the user" example:"my phone"`
	ClientData    []byte `json:"client_data" doc:"response.clientDataJSON"`
	Authenticator []byte `json:"authenticator_data" doc:"response.getAuthenticatorData()"`
	Key           []byte `json:"public_key" doc:"response.getPublicKey()"`
}

// PasskeyAnswer is what a passkey has answered.
type PasskeyAnswer struct {
	ID            []byte `json:"id" doc:"rawId"`
	ClientData    []byte `json:"client_data" doc:"response.clientDataJSON"`
	Authenticator []byte `json:"authenticator_data" doc:"response.authenticatorData"`
	Signature     []byte `json:"signature" doc:"response.signature"`
	User          []byte `json:"user,omitempty" doc:"response.userHandle"`
}

// MostPasskeyName is how many characters the name of a passkey may have.
const MostPasskeyName = 40
