// Package webauthn reads what browsers answer for a passkey: Web Authentication Level 3
// (https://www.w3.org/TR/webauthn-3/), section 7, without attestation, for nobody asks here who made
// the device.
//
// It is pure: whoever asks draws the random part of a question and gives the time.
package webauthn

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"

	"bsmtpd/mail"
)

// Site is where the passkeys are good.
type Site struct {
	Origin string // of its pages, as browsers write it: https://mail.example.net
	Host   string // the relying party
}

// New is what a browser tells of a new passkey. The browser takes the key out of the authenticator's data,
// which nobody has signed either.
type New struct {
	ClientData, Authenticator []byte
	Key                       []byte // SubjectPublicKeyInfo (RFC 5280, section 4.1)
}

// Proof is what a passkey answers at a log-in.
type Proof struct {
	ClientData, Authenticator, Signature []byte
}

// Flags of an authenticator, section 6.1.
const (
	userPresent  = 1 << 0
	userVerified = 1 << 2
	hasNew       = 1 << 6
)

// The authenticator's data, section 6.1, and with a new passkey 6.5.1.
const (
	countAt = sha256.Size + 1
	least   = countAt + 4
	lenAt   = least + 16 // behind the model of the authenticator
	idAt    = lenAt + 2

	// MaxID bounds what an authenticator calls a passkey: "a Credential ID [...] at most 1023 bytes long".
	MaxID = 1023
)

// Begin gives the ID of a new passkey. question is what was asked.
func (s Site) Begin(n New, question []byte) (id []byte, err error) {
	if _, err := s.look("webauthn.create", n.ClientData, n.Authenticator, question); err != nil {
		return nil, err
	}
	a := n.Authenticator
	if a[sha256.Size]&hasNew == 0 || len(a) < idAt {
		return nil, refused("the response contains no new credential")
	}
	size := int(binary.BigEndian.Uint16(a[lenAt:]))
	if size == 0 || size > MaxID || len(a) < idAt+size {
		return nil, refused("invalid credential ID")
	}
	if _, err := readKey(n.Key); err != nil {
		return nil, err
	}
	return a[idAt : idAt+size], nil
}

// Check says whether an answer is that of a passkey, by its key. count is how often the device says that the
// passkey was used; many always say 0.
func (s Site) Check(p Proof, question, key []byte) (count uint32, err error) {
	count, err = s.look("webauthn.get", p.ClientData, p.Authenticator, question)
	if err != nil {
		return 0, err
	}
	k, err := readKey(key)
	if err != nil {
		return 0, err
	}
	sum := sha256.Sum256(p.ClientData)
	if !k.signed(append(bytes.Clone(p.Authenticator), sum[:]...), p.Signature) {
		return 0, refused("invalid signature")
	}
	return count, nil
}

// Question is what a browser says that it was asked. Nothing is believed of it yet.
func Question(clientData []byte) []byte {
	c, err := readClient(clientData)
	if err != nil {
		return nil
	}
	return c.question
}

// look is what both answers have in common.
func (s Site) look(kind string, client, authenticator, question []byte) (count uint32, err error) {
	c, err := readClient(client)
	host := sha256.Sum256([]byte(s.Host))
	switch {
	case err != nil:
		return 0, err
	case c.Type != kind:
		return 0, refused("wrong response type")
	case len(question) == 0 || !bytes.Equal(c.question, question):
		return 0, refused("challenge mismatch")
	case s.Origin == "" || c.Origin != s.Origin || c.CrossOrigin:
		return 0, refused("origin mismatch")
	case len(authenticator) < least || !bytes.Equal(authenticator[:sha256.Size], host[:]):
		return 0, refused("it is registered for a different host")
	case authenticator[sha256.Size]&(userPresent|userVerified) != userPresent|userVerified:
		return 0, refused("the device did not verify your identity; set up a PIN, fingerprint or face recognition")
	}
	return binary.BigEndian.Uint32(authenticator[countAt:]), nil
}

// clientData is section 5.8.1.
type clientData struct {
	Type        string `json:"type"`
	Challenge   string `json:"challenge"`
	Origin      string `json:"origin"`
	CrossOrigin bool   `json:"crossOrigin"`

	question []byte
}

func readClient(data []byte) (c clientData, err error) {
	if json.Unmarshal(data, &c) != nil {
		return c, refused("malformed client data")
	}
	if c.question, err = base64.RawURLEncoding.DecodeString(c.Challenge); err != nil {
		return c, refused("malformed client data")
	}
	return c, nil
}

func refused(why string) error { return mail.Fail(mail.Denied, "passkey rejected: "+why) }
