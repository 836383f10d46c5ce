package credentials

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of Put.
const (
	MaxBatch         = 500 // items in one Put
	MinATRNSecretLen = 16  // characters
	maxATRNSecretLen = 64
)

// Put is the command that sets secrets. Each item succeeds or fails independently.
type Put struct {
	Items []Item `cbor:"1,keyasint"`
	By    string `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (Put) Result() (_ []PutResult) { return }

// Item is one secret to set.
type Item struct {
	Login      mail.Login  `cbor:"1,keyasint"`
	Server     string      `cbor:"2,keyasint,omitempty"` // the sending account; empty for the account itself
	Hash       pwhash.Hash `cbor:"3,keyasint,omitempty"`
	ATRNSecret Cleartext   `cbor:"4,keyasint,omitempty"` // set instead of Hash to store an ATRN secret
}

// Client returns the client that the secret belongs to.
func (it *Item) Client() relay.Client { return relay.Client{Login: it.Login, Server: it.Server} }

// PutResult is the outcome of one Item.
type PutResult struct {
	Created   bool   // the client had no such secret before
	ErrorKind uint8  `cbor:"Kind"` // the mail.Kind of the failure
	ErrorText string `cbor:"Text"` // empty on success
}

// Err returns the item's error, or nil if it succeeded.
func (r *PutResult) Err() error {
	if r.ErrorText == "" {
		return nil
	}
	return mail.Fail(mail.Kind(r.ErrorKind), r.ErrorText)
}

func failedResult(kind mail.Kind, format string, args ...any) PutResult {
	return PutResult{ErrorKind: uint8(kind), ErrorText: fmt.Sprintf(format, args...)}
}

// Apply sets the secrets. accountCreated returns the creation time of a client's account, or mail.NotFound if the
// client does not exist.
func (c Put) Apply(tx kv.Tx, now mail.Time, accountCreated func(relay.Client) (mail.Time, error)) ([]PutResult, error) {
	out := make([]PutResult, len(c.Items))
	for i := range c.Items {
		it := &c.Items[i]
		if i >= MaxBatch {
			out[i] = failedResult(mail.Limit, "too many secrets in one command: %d (limit %d)", len(c.Items), MaxBatch)
			continue
		}
		if err := it.validate(); err != nil {
			out[i] = failedResult(mail.Invalid, "%s: %v", it.Client(), err)
			continue
		}
		created, err := accountCreated(it.Client())
		if err != nil && mail.KindOf(err) != mail.NotFound && !mail.IsUndecodable(err) {
			return nil, err
		} else if err != nil {
			out[i] = failedResult(mail.KindOf(err), "%v", err)
			continue
		}
		prefix, value := secretPrefix, kv.Encode(Secret{Hash: it.Hash, SetAt: now, By: c.By, AccountCreated: created})
		if it.ATRNSecret != "" {
			prefix, value = atrnPrefix, kv.Encode(ATRNSecret{Secret: it.ATRNSecret, SetAt: now, By: c.By, AccountCreated: created})
		}
		prev, err := tx.Get(key(prefix, it.Client()))
		if err == nil {
			err = tx.Set(key(prefix, it.Client()), value)
		}
		if err != nil {
			return nil, err
		}
		out[i].Created = prev == nil
	}
	return out, nil
}

// validate makes only checks that give the same result in every build. It does not check the hash scheme, because a
// newer node may support more schemes.
func (it *Item) validate() error {
	isATRN := it.ATRNSecret != ""
	switch {
	case isATRN == (it.Hash != ""):
		return errors.New("specify either a password hash or an ATRN secret")
	case isATRN && it.Server != "":
		return errors.New("an ATRN secret belongs to the account, not to a sending account")
	case isATRN && (len(it.ATRNSecret) < MinATRNSecretLen || len(it.ATRNSecret) > maxATRNSecretLen):
		return fmt.Errorf("an ATRN secret must have %d to %d characters", MinATRNSecretLen, maxATRNSecretLen)
	case len(it.Hash) > pwhash.MaxHashBytes || strings.ContainsFunc(string(it.Hash), func(r rune) bool { return r <= ' ' || r > '~' }):
		return fmt.Errorf("the hash is longer than %d characters, or not printable", pwhash.MaxHashBytes)
	}
	return nil
}

// Remove is the command that deletes a secret, so that the client can no longer log in with it.
type Remove struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Server string     `cbor:"2,keyasint,omitempty"`
	ATRN   bool       `cbor:"3,keyasint,omitempty"` // remove the ATRN secret instead of the password
	By     string     `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Remove) NoResult() {}

// Apply deletes the secret. It returns mail.NotFound if there is none.
func (c Remove) Apply(tx kv.Tx) error {
	k := key(secretPrefix, relay.Client{Login: c.Login, Server: c.Server})
	if c.ATRN {
		k = key(atrnPrefix, relay.Client{Login: c.Login})
	}
	prev, err := tx.Get(k)
	if err == nil && prev == nil {
		err = mail.Failf(mail.NotFound, "%s has no such secret", relay.Client{Login: c.Login, Server: c.Server})
	}
	if err != nil {
		return err
	}
	return tx.Delete(k)
}

// Renew is the command that replaces a hash with a stronger hash of the same password after a successful login.
type Renew struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Server  string      `cbor:"2,keyasint,omitempty"`
	OldHash pwhash.Hash `cbor:"3,keyasint"`
	Hash    pwhash.Hash `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Renew) NoResult() {}

// Apply replaces the hash, unless the stored hash no longer equals OldHash.
func (c Renew) Apply(tx kv.Tx) error {
	client := relay.Client{Login: c.Login, Server: c.Server}
	it := Item{Login: c.Login, Server: c.Server, Hash: c.Hash}
	if err := it.validate(); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	s, err := Reader{tx}.Secret(client)
	if err != nil || s == nil || s.Hash != c.OldHash {
		return err
	}
	s.Hash = c.Hash
	return tx.Set(key(secretPrefix, client), kv.Encode(s))
}

// DeleteSendingAccount deletes the secret of a sending account.
func DeleteSendingAccount(tx kv.Tx, c relay.Client) error { return tx.Delete(key(secretPrefix, c)) }
