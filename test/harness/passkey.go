package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
)

// Passkey simulates a WebAuthn credential, together with its authenticator and the browser.
type Passkey struct {
	ID        []byte
	Origin    string // origin of the page that uses the passkey
	Host      string // relying party ID
	Flags     byte   // authenticator flags; NewPasskey sets user present and user verified
	SignCount uint32

	key *ecdsa.PrivateKey
}

// NewPasskey returns a passkey with a random ID and a new P-256 key.
func NewPasskey(origin, host string) *Passkey {
	p := &Passkey{ID: make([]byte, 16), Origin: origin, Host: host, Flags: 1 | 4}
	rand.Read(p.ID)
	p.key, _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // never fails
	return p
}

// Register returns the response to a registration challenge, with the public key in PKIX form.
func (p *Passkey) Register(challenge []byte) (clientData, authData, key []byte) {
	key, err := x509.MarshalPKIXPublicKey(&p.key.PublicKey)
	if err != nil {
		panic(err) // cannot happen for P-256
	}
	authData = append(p.authData(p.Flags|64), make([]byte, 16)...)
	authData = binary.BigEndian.AppendUint16(authData, uint16(len(p.ID)))
	return p.clientData("webauthn.create", challenge), append(authData, p.ID...), key
}

// Authenticate returns the signed response to a login challenge.
func (p *Passkey) Authenticate(challenge []byte) (clientData, authData, signature []byte) {
	clientData, authData = p.clientData("webauthn.get", challenge), p.authData(p.Flags)
	sum := sha256.Sum256(clientData)
	digest := sha256.Sum256(append(authData[:len(authData):len(authData)], sum[:]...))
	signature, _ = ecdsa.SignASN1(rand.Reader, p.key, digest[:]) // never fails
	return clientData, authData, signature
}

func (p *Passkey) authData(flags byte) []byte {
	host := sha256.Sum256([]byte(p.Host))
	return binary.BigEndian.AppendUint32(append(host[:], flags), p.SignCount)
}

func (p *Passkey) clientData(kind string, challenge []byte) []byte {
	b, _ := json.Marshal(map[string]any{"type": kind, "challenge": base64.RawURLEncoding.EncodeToString(challenge), "origin": p.Origin, "crossOrigin": false})
	return b
}
