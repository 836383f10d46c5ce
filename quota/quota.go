// Package quota limits how much mail an account may store, counting its queue and its mailbox together. Usage
// accounting ([Usage]), its comparison with a limit ([Level]), and the state of quota warnings ([Warning]) belong
// here. It is a state package and has no sub-packages.
package quota

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage is the amount of mail that an account currently stores. Bytes is the sum of the stored message sizes,
// counted once per account.
type Usage struct {
	Bytes    int64 `cbor:"1,keyasint,omitempty"`
	Messages int64 `cbor:"2,keyasint,omitempty"`
}

// AddedHeaderBytes is a generous estimate of the headers that this server adds to a message. They count toward the quota.
const AddedHeaderBytes = 4 << 10

func usageKey(login mail.Login) []byte { return append([]byte(usagePrefix), login...) }

var decodeUsage = kv.NewDecoder[Usage]()

// Get returns an account's usage. An empty account has no record, and zero usage.
func Get(r kv.Reader, login mail.Login) (Usage, error) {
	v, err := r.Get(usageKey(login))
	if err != nil || v == nil {
		return Usage{}, err
	}
	var u Usage
	if err := decodeUsage(v, &u); err != nil {
		return Usage{}, &mail.Error{Op: "quota.Of", Kind: mail.Broken, Err: fmt.Errorf("usage of %s: %w", login, err)}
	}
	return u, nil
}

// Charge adds a message to an account's usage. Package account/capacity decides whether it fits.
func Charge(tx kv.Tx, login mail.Login, size int64) error {
	u, err := Get(tx, login)
	if err != nil {
		return err
	}
	return put(tx, login, Usage{u.Bytes + size, u.Messages + 1})
}

// Refund subtracts messages from an account's usage. Refunding more than was charged means that the records are
// inconsistent, so it returns an error and changes nothing.
func Refund(tx kv.Tx, login mail.Login, bytes, messages int64) error {
	u, err := Get(tx, login)
	if err != nil {
		return err
	}
	u.Bytes -= bytes
	u.Messages -= messages
	if u.Bytes < 0 || u.Messages < 0 || u.Messages == 0 && u.Bytes != 0 {
		return &mail.Error{Op: "quota.Refund", Kind: mail.Broken,
			Err: fmt.Errorf("account %s would hold %d messages of %d bytes after a refund of %d messages of %d bytes",
				login, u.Messages, u.Bytes, messages, bytes)}
	}
	return put(tx, login, u)
}

// Set replaces an account's usage with a recomputed value.
func Set(tx kv.Tx, login mail.Login, u Usage) error { return put(tx, login, u) }

func put(tx kv.Tx, login mail.Login, u Usage) error {
	if u == (Usage{}) {
		return tx.Delete(usageKey(login))
	}
	return tx.Set(usageKey(login), kv.Encode(u))
}

// Reader provides read-only access to usage and warnings.
type Reader struct{ R kv.Reader }

// Usage returns an account's usage; see Get.
func (r Reader) Usage(login mail.Login) (Usage, error) { return Get(r.R, login) }

// All yields the usage of every account that has mail, sorted by login. It skips undecodable records and reports
// one in *err at the end.
func (r Reader) All(err *error) iter.Seq2[mail.Login, Usage] {
	return func(yield func(mail.Login, Usage) bool) {
		var decodeErr error
		for k, v := range r.R.Scan([]byte(usagePrefix), kv.PrefixEnd([]byte(usagePrefix)), err) {
			login := mail.Login(k[len(usagePrefix):])
			var u Usage
			if derr := decodeUsage(v, &u); derr != nil {
				decodeErr = &mail.Error{Op: "quota.All", Kind: mail.Broken, Err: fmt.Errorf("usage of %s: %w", login, derr)}
				continue
			}
			if !yield(login, u) {
				return
			}
		}
		if *err == nil {
			*err = decodeErr
		}
	}
}
