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

// RelyingParty is where the passkeys are good.
type RelyingParty struct {
	Origin string // of its pages, as browsers write it: https://mail.example.net
	Host   string // the relying party
}

// Registration is what a browser tells of a new passkey. The browser takes the key out of the authenticator's data,
// which nobody has signed either.
type Registration struct {
	ClientData, AuthenticatorData []byte
	PublicKey                     []byte // SubjectPublicKeyInfo (RFC 5280, section 4.1)
}

// Assertion is what a passkey answers at a log-in.
type Assertion struct {
	ClientData, AuthenticatorData, Signature []byte
}

// Flags of an authenticator, section 6.1.
const (
	flagUserPresent        = 1 << 0
	flagUserVerified       = 1 << 2
	flagAttestedCredential = 1 << 6
)

// The authenticator's data, section 6.1, and with a new passkey 6.5.1.
const (
	signCountOffset = sha256.Size + 1
	minAuthDataLen  = signCountOffset + 4
	idLenOffset     = minAuthDataLen + 16 // behind the model of the authenticator
	idOffset        = idLenOffset + 2

	// MaxCredentialIDBytes bounds what an authenticator calls a passkey: "a Credential ID [...] at most 1023 bytes long".
	MaxCredentialIDBytes = 1023
)

// VerifyRegistration gives the ID of a new passkey. question is what was asked.
func (rp RelyingParty) VerifyRegistration(reg Registration, challenge []byte) (id []byte, err error) {
	if _, err := rp.verifyResponse("webauthn.create", reg.ClientData, reg.AuthenticatorData, challenge); err != nil {
		return nil, err
	}
	a := reg.AuthenticatorData
	if a[sha256.Size]&flagAttestedCredential == 0 || len(a) < idOffset {
		return nil, errRejected("the response contains no new credential")
	}
	size := int(binary.BigEndian.Uint16(a[idLenOffset:]))
	if size == 0 || size > MaxCredentialIDBytes || len(a) < idOffset+size {
		return nil, errRejected("invalid credential ID")
	}
	if _, err := parsePublicKey(reg.PublicKey); err != nil {
		return nil, err
	}
	return a[idOffset : idOffset+size], nil
}

// VerifyAssertion says whether an answer is that of a passkey, by its key. count is how often the device says that the
// passkey was used; many always say 0.
func (rp RelyingParty) VerifyAssertion(a Assertion, challenge, key []byte) (signCount uint32, err error) {
	signCount, err = rp.verifyResponse("webauthn.get", a.ClientData, a.AuthenticatorData, challenge)
	if err != nil {
		return 0, err
	}
	k, err := parsePublicKey(key)
	if err != nil {
		return 0, err
	}
	sum := sha256.Sum256(a.ClientData)
	if !k.verify(append(bytes.Clone(a.AuthenticatorData), sum[:]...), a.Signature) {
		return 0, errRejected("invalid signature")
	}
	return signCount, nil
}

// ChallengeOf is what a browser says that it was asked. Nothing is believed of it yet.
func ChallengeOf(clientData []byte) []byte {
	c, err := parseClientData(clientData)
	if err != nil {
		return nil
	}
	return c.rawChallenge
}

// verifyResponse is what both answers have in common.
func (rp RelyingParty) verifyResponse(kind string, clientJSON, authData, challenge []byte) (signCount uint32, err error) {
	c, err := parseClientData(clientJSON)
	rpIDHash := sha256.Sum256([]byte(rp.Host))
	switch {
	case err != nil:
		return 0, err
	case c.Type != kind:
		return 0, errRejected("wrong response type")
	case len(challenge) == 0 || !bytes.Equal(c.rawChallenge, challenge):
		return 0, errRejected("challenge mismatch")
	case rp.Origin == "" || c.Origin != rp.Origin || c.CrossOrigin:
		return 0, errRejected("origin mismatch")
	case len(authData) < minAuthDataLen || !bytes.Equal(authData[:sha256.Size], rpIDHash[:]):
		return 0, errRejected("it is registered for a different host")
	case authData[sha256.Size]&(flagUserPresent|flagUserVerified) != flagUserPresent|flagUserVerified:
		return 0, errRejected("the device did not verify your identity; set up a PIN, fingerprint or face recognition")
	}
	return binary.BigEndian.Uint32(authData[signCountOffset:]), nil
}

// clientData is section 5.8.1.
type clientData struct {
	Type        string `json:"type"`
	Challenge   string `json:"challenge"`
	Origin      string `json:"origin"`
	CrossOrigin bool   `json:"crossOrigin"`

	rawChallenge []byte
}

func parseClientData(data []byte) (c clientData, err error) {
	if json.Unmarshal(data, &c) != nil {
		return c, errRejected("malformed client data")
	}
	if c.rawChallenge, err = base64.RawURLEncoding.DecodeString(c.Challenge); err != nil {
		return c, errRejected("malformed client data")
	}
	return c, nil
}

func errRejected(reason string) error { return mail.Fail(mail.Denied, "passkey rejected: "+reason) }
