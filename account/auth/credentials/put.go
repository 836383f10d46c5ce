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

// Limits.
const (
	MaxBatch   = 500 // items in one Put
	MinTurning = 16  // characters of a drawn secret
	maxTurning = 64
)

// Put sets secrets. The items are independent: one that fails leaves the others.
type Put struct {
	Items []Item `cbor:"1,keyasint"`
	By    string `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (Put) Result() (_ []Done) { return }

// Item is one secret to set.
type Item struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Server string      `cbor:"2,keyasint,omitempty"` // the sending account; empty: the account itself
	Hash   pwhash.Hash `cbor:"3,keyasint,omitempty"`
	Turn   Clear       `cbor:"4,keyasint,omitempty"` // instead of Hash: what it collects mail by
}

// Client is whose secret it is.
func (it *Item) Client() relay.Client { return relay.Client{Login: it.Login, Server: it.Server} }

// Done says what became of an item.
type Done struct {
	Created bool   // there was none before
	Kind    uint8  // a mail.Kind when it failed
	Text    string // why; empty: done
}

// Err is the failure as an error, or nil.
func (d *Done) Err() error {
	if d.Text == "" {
		return nil
	}
	return mail.Fail(mail.Kind(d.Kind), d.Text)
}

func failed(kind mail.Kind, format string, args ...any) Done {
	return Done{Kind: uint8(kind), Text: fmt.Sprintf(format, args...)}
}

// Apply sets the secrets. made says when a client's account was made, or that there is no such
// client.
func (c Put) Apply(tx kv.Tx, now mail.Time, made func(relay.Client) (mail.Time, error)) ([]Done, error) {
	out := make([]Done, len(c.Items))
	for i := range c.Items {
		it := &c.Items[i]
		if i >= MaxBatch {
			out[i] = failed(mail.Limit, "too many secrets in one command: %d (limit %d)", len(c.Items), MaxBatch)
			continue
		}
		if err := it.check(); err != nil {
			out[i] = failed(mail.Invalid, "%s: %v", it.Client(), err)
			continue
		}
		of, err := made(it.Client())
		if err != nil && (kv.IsDamage(err) || mail.KindOf(err) != mail.NotFound && mail.KindOf(err) != mail.Broken) {
			return nil, err
		} else if err != nil {
			out[i] = failed(mail.KindOf(err), "%v", err)
			continue
		}
		rows, value := secretRows, kv.Encode(Secret{Hash: it.Hash, Set: now, By: c.By, Of: of})
		if it.Turn != "" {
			rows, value = turningRows, kv.Encode(Turning{Secret: it.Turn, Set: now, By: c.By, Of: of})
		}
		was, err := tx.Get(key(rows, it.Client()))
		if err == nil {
			err = tx.Set(key(rows, it.Client()), value)
		}
		if err != nil {
			return nil, err
		}
		out[i].Created = was == nil
	}
	return out, nil
}

// check asks only what every build asks alike. Which forms of hashes there are is no matter of the
// rows: a newer node may know more.
func (it *Item) check() error {
	turns := it.Turn != ""
	switch {
	case turns == (it.Hash != ""):
		return errors.New("specify either a password hash or an ATRN secret")
	case turns && it.Server != "":
		return errors.New("an ATRN secret belongs to the account, not to a sending account")
	case turns && (len(it.Turn) < MinTurning || len(it.Turn) > maxTurning):
		return fmt.Errorf("an ATRN secret must have %d to %d characters", MinTurning, maxTurning)
	case len(it.Hash) > pwhash.MaxHash || strings.ContainsFunc(string(it.Hash), func(r rune) bool { return r <= ' ' || r > '~' }):
		return fmt.Errorf("the hash is longer than %d characters, or not printable", pwhash.MaxHash)
	}
	return nil
}

// Remove takes a secret away: the client cannot sign in any more.
type Remove struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Server string     `cbor:"2,keyasint,omitempty"`
	Turn   bool       `cbor:"3,keyasint,omitempty"` // the one that mail is collected by
	By     string     `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Remove) NoResult() {}

// Apply does it; mail.NotFound: there is none.
func (c Remove) Apply(tx kv.Tx) error {
	k := key(secretRows, relay.Client{Login: c.Login, Server: c.Server})
	if c.Turn {
		k = key(turningRows, relay.Client{Login: c.Login})
	}
	was, err := tx.Get(k)
	if err == nil && was == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("%s has no such secret", relay.Client{Login: c.Login, Server: c.Server}))
	}
	if err != nil {
		return err
	}
	return tx.Delete(k)
}

// Renew keeps the same password in a better form, once somebody has said it.
type Renew struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Server string      `cbor:"2,keyasint,omitempty"`
	Was    pwhash.Hash `cbor:"3,keyasint"`
	Hash   pwhash.Hash `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Renew) NoResult() {}

// Apply does it, unless the secret is another by now.
func (c Renew) Apply(tx kv.Tx) error {
	who := relay.Client{Login: c.Login, Server: c.Server}
	it := Item{Login: c.Login, Server: c.Server, Hash: c.Hash}
	if err := it.check(); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	s, err := Reader{tx}.Secret(who)
	if err != nil || s == nil || s.Hash != c.Was {
		return err
	}
	s.Hash = c.Hash
	return tx.Set(key(secretRows, who), kv.Encode(s))
}

// ForgetServer removes what a sending account signs in by.
func ForgetServer(tx kv.Tx, c relay.Client) error { return tx.Delete(key(secretRows, c)) }

// Forget removes all that is kept of an account.
func Forget(tx kv.Tx, login mail.Login) error {
	if err := kv.DeletePrefix(tx, key(secretRows, relay.Client{Login: login})); err != nil {
		return err
	}
	return tx.Delete(key(turningRows, relay.Client{Login: login}))
}
