// Package credentials keeps by what secret each client signs in: an account by its password, a sending
// account (jansen/exchange) by a secret of its own that nobody else uses.
//
// It is pure: passwords come to it as hashes, and what was drawn was drawn by who proposes it.
package credentials

import (
	"fmt"
	"iter"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows, which leave with their account:
//
//	Ps/<login>\0<server>  Secret
//	Pt/<login>\0          Turning
const (
	secretPrefix = "Ps/"
	atrnPrefix   = "Pt/"
)

// Secret is what a client has to know.
type Secret struct {
	Client relay.Client `cbor:"-"`

	Hash           pwhash.Hash `cbor:"1,keyasint"`
	SetAt          mail.Time   `cbor:"2,keyasint"`
	By             string      `cbor:"3,keyasint,omitempty"`
	AccountCreated mail.Time   `cbor:"4,keyasint,omitempty"` // when its account was made: a later one of that name has nothing of it

	Revoked mail.Time `cbor:"5,keyasint,omitempty"` // when RevokeIssued revoked it; 0: it is valid. Since protocol version 15
}

// ATRNSecret is what a customer's server has to know who collects mail by ATRN (RFC 2645). CRAM-MD5
// needs it as it is, so it was drawn, and is good for nothing else.
type ATRNSecret struct {
	Secret         Cleartext `cbor:"1,keyasint"`
	SetAt          mail.Time `cbor:"2,keyasint"`
	By             string    `cbor:"3,keyasint,omitempty"`
	AccountCreated mail.Time `cbor:"4,keyasint,omitempty"`
}

// Cleartext is a secret that does not show itself in a log or an error text.
type Cleartext string

// String implements fmt.Stringer.
func (Cleartext) String() string { return "[secret]" }

// GoString implements fmt.GoStringer.
func (Cleartext) GoString() string { return "[secret]" }

func key(prefix string, c relay.Client) []byte {
	return append(append(append([]byte(prefix), c.Login...), 0), c.Server...)
}

// Reader reads the rows. A row that does not decode is mail.Broken.
type Reader struct{ R kv.Reader }

// Secret is that of a client; nil: there is none.
func (r Reader) Secret(c relay.Client) (*Secret, error) {
	s, err := getRecord[Secret](r.R, secretPrefix, c)
	if s != nil {
		s.Client = c
	}
	return s, err
}

// ATRNSecret is what an account's server signs in by to collect mail; nil: there is none.
func (r Reader) ATRNSecret(login mail.Login) (*ATRNSecret, error) {
	return getRecord[ATRNSecret](r.R, atrnPrefix, relay.Client{Login: login})
}

// List gives the secrets of an account: first its own, then those of its sending accounts by name.
func (r Reader) List(login mail.Login, err *error) iter.Seq[Secret] {
	prefix := key(secretPrefix, relay.Client{Login: login})
	return kv.ScanFunc(r.R, kv.Prefix(prefix), err, func(k, v []byte) (*Secret, error) {
		s := &Secret{Client: relay.Client{Login: login, Server: string(k[len(prefix):])}}
		if err := kv.Decode(v, s); err != nil {
			return nil, corruptError(s.Client, err)
		}
		return s, nil
	})
}

func getRecord[T any](r kv.Reader, prefix string, c relay.Client) (*T, error) {
	v, err := r.Get(key(prefix, c))
	if err != nil || v == nil {
		return nil, err
	}
	t := new(T)
	if err := kv.Decode(v, t); err != nil {
		return nil, corruptError(c, err)
	}
	return t, nil
}

func corruptError(c relay.Client, err error) error {
	return &mail.Error{Op: "secrets", Kind: mail.Broken, Err: fmt.Errorf("the secret of %s is damaged; set a new one: %w", c, err)}
}
