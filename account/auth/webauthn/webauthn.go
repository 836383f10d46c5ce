// Package webauthn verifies passkey responses as specified in section 7 of Web Authentication Level 3
// (https://www.w3.org/TR/webauthn-3/). A [RelyingParty] verifies a [Registration] or an [Assertion]. Attestation is
// not verified, because the maker of the device does not matter here.
//
// The package is deterministic: the caller supplies the time and the random part of a challenge.
package webauthn

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"

	"bsmtpd/mail"
)

// RelyingParty identifies the site for which passkeys are valid.
type RelyingParty struct {
	Origin string // the portal's origin, such as https://mail.example.net
	Host   string // the relying party ID
}

// Registration is the browser's response to a request to create a passkey. The browser extracts PublicKey from
// AuthenticatorData. Trusting that copy loses nothing, because AuthenticatorData is not signed either.
type Registration struct {
	ClientData, AuthenticatorData []byte
	PublicKey                     []byte // SubjectPublicKeyInfo (RFC 5280, section 4.1)
}

// Assertion is the browser's response to a passkey login challenge.
type Assertion struct {
	ClientData, AuthenticatorData, Signature []byte
}

// Authenticator data flags (Web Authentication, section 6.1).
const (
	flagUserPresent        = 1 << 0
	flagUserVerified       = 1 << 2
	flagAttestedCredential = 1 << 6
)

// Offsets in the authenticator data (Web Authentication, section 6.1) and in the attested credential data of a new
// passkey (section 6.5.1).
const (
	signCountOffset = sha256.Size + 1
	minAuthDataLen  = signCountOffset + 4
	idLenOffset     = minAuthDataLen + 16 // after the AAGUID
	idOffset        = idLenOffset + 2

	// MaxCredentialIDBytes is the specification's limit: "a Credential ID [...] at most 1023 bytes long".
	MaxCredentialIDBytes = 1023
)

// VerifyRegistration verifies that reg is a response to challenge and returns the credential ID of the new passkey.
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

// VerifyAssertion verifies that a is a response to challenge, signed by the passkey with the given public key. It
// returns the device's signature counter, which is always 0 on many devices.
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

// ChallengeOf returns the unverified challenge in clientData, or nil if the data is malformed.
func ChallengeOf(clientData []byte) []byte {
	c, err := parseClientData(clientData)
	if err != nil {
		return nil
	}
	return c.rawChallenge
}

// verifyResponse makes the checks that registrations and assertions share.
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

// clientData is CollectedClientData (Web Authentication, section 5.8.1).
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
