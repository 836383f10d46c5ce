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
	ID     []byte
	Origin string // of the page that it is used on
	Host   string // that it was made for
	Flags  byte   // NewPasskey: somebody is there, and the device has asked who he is
	Count  uint32

	key *ecdsa.PrivateKey
}

// NewPasskey makes one.
func NewPasskey(origin, host string) *Passkey {
	p := &Passkey{ID: make([]byte, 16), Origin: origin, Host: host, Flags: 1 | 4}
	rand.Read(p.ID)
	p.key, _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // never fails
	return p
}

// Begin answers the question for a new passkey.
func (p *Passkey) Begin(question []byte) (client, authenticator, key []byte) {
	key, err := x509.MarshalPKIXPublicKey(&p.key.PublicKey)
	if err != nil {
		panic(err) // of a curve that it knows
	}
	authenticator = append(p.data(p.Flags|64), make([]byte, 16)...)
	authenticator = binary.BigEndian.AppendUint16(authenticator, uint16(len(p.ID)))
	return p.client("webauthn.create", question), append(authenticator, p.ID...), key
}

// Answer answers the one of a log-in.
func (p *Passkey) Answer(question []byte) (client, authenticator, signature []byte) {
	client, authenticator = p.client("webauthn.get", question), p.data(p.Flags)
	sum := sha256.Sum256(client)
	text := sha256.Sum256(append(authenticator[:len(authenticator):len(authenticator)], sum[:]...))
	signature, _ = ecdsa.SignASN1(rand.Reader, p.key, text[:]) // never fails
	return client, authenticator, signature
}

func (p *Passkey) data(flags byte) []byte {
	host := sha256.Sum256([]byte(p.Host))
	return binary.BigEndian.AppendUint32(append(host[:], flags), p.Count)
}

func (p *Passkey) client(kind string, question []byte) []byte {
	b, _ := json.Marshal(map[string]any{"type": kind, "challenge": base64.RawURLEncoding.EncodeToString(question), "origin": p.Origin, "crossOrigin": false})
	return b
}
