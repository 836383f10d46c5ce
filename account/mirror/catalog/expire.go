package catalog

import (
	"bytes"
	"fmt"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// MaxBatch bounds the rows that one command names or removes.
const MaxBatch = 500

// RevokedKey is a key that nobody may have any more. The row stays until its copies are gone, and all nodes
// have said that they have destroyed their part.
type RevokedKey struct {
	Ref         KeyRef      `cbor:"-"`
	Domain      mail.Domain `cbor:"1,keyasint"`
	At          mail.Time   `cbor:"2,keyasint"`
	ConfirmedBy []string    `cbor:"3,keyasint,omitempty"` // nodes that have said so
}

// UnconfirmedNodes are those of some nodes that have not.
func (rk *RevokedKey) UnconfirmedNodes(nodes []string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(rk.ConfirmedBy, n) })
}

// decodeRevokedKey: the key of the row says all that matters.
func decodeRevokedKey(ref KeyRef, v []byte) (rk RevokedKey) {
	if kv.Decode(v, &rk) != nil {
		rk = RevokedKey{}
	}
	rk.Ref = ref
	return rk
}

// RevokedKeys gives those of an account, or of all.
func (r Reader) RevokedKeys(login mail.Login, err *error) iter.Seq[RevokedKey] {
	return func(yield func(RevokedKey) bool) {
		prefix := scanPrefix(revokedPrefix, login)
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			if ref, _, ok := cutRef(k[len(revokedPrefix):]); ok && !yield(decodeRevokedKey(ref, v)) {
				return
			}
		}
	}
}

// ConfirmDestroyed says that a node has destroyed its part of some keys.
type ConfirmDestroyed struct {
	Node string   `cbor:"1,keyasint"`
	Keys []KeyRef `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (ConfirmDestroyed) NoResult() {}

// Apply notes it.
func (c ConfirmDestroyed) Apply(tx kv.Tx) error {
	if len(c.Keys) > MaxBatch {
		return errTooManyKeys(len(c.Keys))
	}
	for _, ref := range c.Keys {
		v, err := tx.Get(ref.recordKey(revokedPrefix))
		if err != nil {
			return err
		}
		if rk := decodeRevokedKey(ref, v); v != nil && !slices.Contains(rk.ConfirmedBy, c.Node) {
			rk.ConfirmedBy = append(rk.ConfirmedBy, c.Node)
			if err := tx.Set(ref.recordKey(revokedPrefix), kv.Encode(rk)); err != nil {
				return err
			}
		}
	}
	return nil
}

func errTooManyKeys(n int) error {
	return mail.Fail(mail.Invalid, fmt.Sprintf("%d keys in one command; at most %d", n, MaxBatch))
}

// Expire removes Most rows or less: what is past its time, and what belongs to some doomed keys.
type Expire struct {
	Revoked []KeyRef `cbor:"1,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ int) { return }

// NextExpire gives what is to be proposed; nil: nothing. members are the nodes of the cluster.
func (r Reader) NextExpire(now mail.Time, members []string) (*Expire, error) {
	var c Expire
	var err error
	for rk := range r.RevokedKeys("", &err) {
		remaining, lerr := copyKeys(r.R, rk.Ref, 1)
		if lerr != nil {
			return nil, lerr
		}
		if len(remaining) > 0 || rk.isDestroyed(members) {
			if c.Revoked = append(c.Revoked, rk.Ref); len(c.Revoked) == MaxBatch {
				break
			}
		}
	}
	if err != nil {
		return nil, err
	}
	expired, err := expiredKeys(r.R, now, 1)
	if err != nil || len(expired)+len(c.Revoked) == 0 {
		return nil, err
	}
	return &c, nil
}

// isDestroyed: a node that was never in a cluster is no member of one, and has to say it all the same.
func (rk *RevokedKey) isDestroyed(members []string) bool {
	return len(rk.ConfirmedBy) > 0 && len(rk.UnconfirmedNodes(members)) == 0
}

func copyKeys(r kv.Reader, ref KeyRef, limit int) ([][]byte, error) {
	return firstKeys(r, kv.Prefix(ref.recordKey(copyPrefix)), limit)
}

func expiredKeys(r kv.Reader, now mail.Time, limit int) ([][]byte, error) {
	return firstKeys(r, kv.Range{From: []byte(expiryPrefix), To: expiryKey(now+1, nil)}, limit)
}

// Apply does it, and says how many went.
func (c Expire) Apply(txn *spool.Txn, members []string) (n int, err error) {
	if len(c.Revoked) > MaxBatch {
		return 0, errTooManyKeys(len(c.Revoked))
	}
	expired, err := expiredKeys(txn.Tx, txn.Now, MaxBatch)
	for _, key := range expired {
		if err == nil {
			err = deleteExpired(txn, key)
		}
	}
	n = len(expired)
	for _, ref := range c.Revoked {
		if err != nil || n >= MaxBatch {
			break
		}
		var deleted int
		deleted, err = purgeRevoked(txn, ref, members, MaxBatch-n)
		n += deleted
	}
	return n, err
}

// deleteExpired removes a row of ends, and what it is about.
func deleteExpired(txn *spool.Txn, key []byte) error {
	if err := txn.Tx.Delete(key); err != nil {
		return err
	}
	switch recordKey := key[min(len(key), len(expiryPrefix)+8):]; {
	case bytes.HasPrefix(recordKey, []byte(copyPrefix)):
		return deleteCopy(txn, recordKey)
	case bytes.HasPrefix(recordKey, []byte(usagePrefix)):
		return txn.Tx.Delete(recordKey)
	}
	return nil
}

// purgeRevoked removes copies of a key if it is doomed, and at last the row that says so.
func purgeRevoked(txn *spool.Txn, ref KeyRef, members []string, limit int) (int, error) {
	v, err := txn.Tx.Get(ref.recordKey(revokedPrefix))
	if err != nil || v == nil {
		return 0, err
	}
	keys, err := copyKeys(txn.Tx, ref, limit)
	for _, key := range keys {
		if err == nil {
			err = deleteCopy(txn, key)
		}
	}
	if rk := decodeRevokedKey(ref, v); err != nil || len(keys) == limit || !rk.isDestroyed(members) {
		return len(keys), err
	}
	return len(keys) + 1, txn.Tx.Delete(ref.recordKey(revokedPrefix))
}
