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

// Passkey is one on somebody's device, with the browser that asks it.
type Passkey struct {
	ID        []byte
	Origin    string // of the page that it is used on
	Host      string // that it was made for
	Flags     byte   // NewPasskey: somebody is there, and the device has asked who he is
	SignCount uint32

	key *ecdsa.PrivateKey
}

// NewPasskey makes one.
func NewPasskey(origin, host string) *Passkey {
	p := &Passkey{ID: make([]byte, 16), Origin: origin, Host: host, Flags: 1 | 4}
	rand.Read(p.ID)
	p.key, _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // never fails
	return p
}

// Register answers the question for a new passkey.
func (p *Passkey) Register(challenge []byte) (clientData, authData, key []byte) {
	key, err := x509.MarshalPKIXPublicKey(&p.key.PublicKey)
	if err != nil {
		panic(err) // of a curve that it knows
	}
	authData = append(p.authData(p.Flags|64), make([]byte, 16)...)
	authData = binary.BigEndian.AppendUint16(authData, uint16(len(p.ID)))
	return p.clientData("webauthn.create", challenge), append(authData, p.ID...), key
}

// Authenticate answers the one of a log-in.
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
