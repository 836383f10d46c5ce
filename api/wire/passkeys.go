package wire

import (
	"net"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// PasskeySite returns the WebAuthn origin, as browsers serialize it, and the relying party ID for a portal URL.
// Both are empty if browsers do not support passkeys there: they require a hostname, and HTTPS except on localhost.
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

// Passkey describes a user's registered passkey.
type Passkey struct {
	ID    string    `json:"id" doc:"passkey ID, used to remove it"`
	Name  string    `json:"name" doc:"name chosen by the user"`
	Since time.Time `json:"since"`
	Used  time.Time `json:"used,omitzero" doc:"time of the last login with this passkey"`
}

// PasskeyChallenge is the WebAuthn challenge for a passkey login (navigator.credentials.get).
type PasskeyChallenge struct {
	Challenge []byte `json:"challenge"`
	Host      string `json:"host" doc:"relying party ID"`
}

// PasskeyCreationOptions holds the WebAuthn options for registering a passkey (navigator.credentials.create). The
// authenticator must create a discoverable credential and perform user verification.
type PasskeyCreationOptions struct {
	PasskeyChallenge
	User       []byte   `json:"user" doc:"opaque WebAuthn user handle"`
	Name       string   `json:"name"`
	Algorithms []int    `json:"algorithms" doc:"COSE algorithm identifiers"`
	Have       [][]byte `json:"have" doc:"credential IDs of the user's existing passkeys"`
}

// PutPasskey is a request to register a passkey, with the browser's response to a PasskeyCreationOptions.
type PutPasskey struct {
	Name          string `json:"name" doc:"name chosen by the user" example:"my phone"`
	ClientData    []byte `json:"client_data" doc:"response.clientDataJSON"`
	Authenticator []byte `json:"authenticator_data" doc:"response.getAuthenticatorData()"`
	Key           []byte `json:"public_key" doc:"response.getPublicKey()"`
}

// PasskeyAssertion is the WebAuthn assertion with which a browser responds to a PasskeyChallenge.
type PasskeyAssertion struct {
	ID            []byte `json:"id" doc:"rawId"`
	ClientData    []byte `json:"client_data" doc:"response.clientDataJSON"`
	Authenticator []byte `json:"authenticator_data" doc:"response.authenticatorData"`
	Signature     []byte `json:"signature" doc:"response.signature"`
	User          []byte `json:"user,omitempty" doc:"response.userHandle"`
}

// MaxPasskeyNameLength is the maximum length of a passkey's name, in characters.
const MaxPasskeyNameLength = 40
