// Package credentials stores the secrets that clients log in with. An account has a password, and each sending
// account (such as jansen/exchange) has a separate secret. Both are stored as a [Secret]; an [ATRNSecret] is for
// collecting mail. [Reader] reads the records, [Put], [Remove] and [Renew] change them, and a [Grant] describes a
// successful login.
//
// The package is deterministic: the proposer of a command hashes passwords and generates secrets.
package credentials

import (
	"fmt"
	"iter"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Secret is the stored password hash of an account or sending account.
type Secret struct {
	Client relay.Client `cbor:"-"`

	Hash           pwhash.Hash `cbor:"1,keyasint"`
	SetAt          mail.Time   `cbor:"2,keyasint"`
	By             string      `cbor:"3,keyasint,omitempty"`
	AccountCreated mail.Time   `cbor:"4,keyasint,omitempty"` // keeps a later account with the same login from inheriting the secret

	Revoked mail.Time `cbor:"5,keyasint,omitempty"` // when RevokeIssued revoked the secret, or 0; requires protocol version 15
}

// ATRNSecret is the secret with which a customer's server collects mail by ATRN (RFC 2645). CRAM-MD5 needs it in
// cleartext, so it is randomly generated and valid for nothing else.
type ATRNSecret struct {
	Secret         Cleartext `cbor:"1,keyasint"`
	SetAt          mail.Time `cbor:"2,keyasint"`
	By             string    `cbor:"3,keyasint,omitempty"`
	AccountCreated mail.Time `cbor:"4,keyasint,omitempty"`
}

// Cleartext is an unhashed secret that is redacted when formatted for logs or errors.
type Cleartext string

// String implements fmt.Stringer.
func (Cleartext) String() string { return "[secret]" }

// GoString implements fmt.GoStringer.
func (Cleartext) GoString() string { return "[secret]" }

func key(prefix string, c relay.Client) []byte {
	return append(append(append([]byte(prefix), c.Login...), 0), c.Server...)
}

// Reader reads secrets from the state store. It returns mail.Broken for a record that cannot be decoded.
type Reader struct{ R kv.Reader }

// Secret returns a client's secret, or nil if there is none.
func (r Reader) Secret(c relay.Client) (*Secret, error) {
	s, err := getRecord[Secret](r.R, secretPrefix, c)
	if s != nil {
		s.Client = c
	}
	return s, err
}

// ATRNSecret returns an account's ATRN secret, or nil if there is none.
func (r Reader) ATRNSecret(login mail.Login) (*ATRNSecret, error) {
	return getRecord[ATRNSecret](r.R, atrnPrefix, relay.Client{Login: login})
}

// List iterates over an account's own secret and then those of its sending accounts, ordered by name.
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

// PasswordSetAt returns when an account's password was set, or 0 if it has no local password. created is the
// account's creation time; the password of a former account with the same login is ignored.
func (r Reader) PasswordSetAt(login mail.Login, created mail.Time) (mail.Time, error) {
	secret, err := r.Secret(relay.Client{Login: login})
	if err != nil || secret == nil || secret.AccountCreated != created {
		return 0, err
	}
	return secret.SetAt, nil
}
