package catalog

import (
	"bytes"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// MaxBatch limits the records that one command lists or deletes.
const MaxBatch = 500

// RevokedKey is a key that must be destroyed. The record stays until the key's copies are deleted and all nodes
// have confirmed that they destroyed its secret.
type RevokedKey struct {
	Ref         KeyRef      `cbor:"-"`
	Domain      mail.Domain `cbor:"1,keyasint"`
	At          mail.Time   `cbor:"2,keyasint"`
	ConfirmedBy []string    `cbor:"3,keyasint,omitempty"` // nodes that have destroyed the secret
}

// UnconfirmedNodes returns the elements of nodes that are not in ConfirmedBy.
func (rk *RevokedKey) UnconfirmedNodes(nodes []string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(rk.ConfirmedBy, n) })
}

// decodeRevokedKey decodes a revocation. It tolerates a corrupt value, because ref is enough to destroy the key.
func decodeRevokedKey(ref KeyRef, v []byte) (rk RevokedKey) {
	if kv.Decode(v, &rk) != nil {
		rk = RevokedKey{}
	}
	rk.Ref = ref
	return rk
}

// RevokedKeys iterates over the revoked keys of an account, or of all accounts if login is empty.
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

// ConfirmDestroyed is the command by which a node confirms that it has destroyed the secrets of revoked keys.
type ConfirmDestroyed struct {
	Node string   `cbor:"1,keyasint"`
	Keys []KeyRef `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (ConfirmDestroyed) NoResult() {}

// Apply adds the node to ConfirmedBy of each key.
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
	return mail.Failf(mail.Invalid, "%d keys in one command; at most %d", n, MaxBatch)
}

// Expire is the command that deletes up to MaxBatch records that have expired or belong to the listed revoked keys.
type Expire struct {
	Revoked []KeyRef `cbor:"1,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ int) { return }

// NextExpire returns the next command to propose, or nil if there is nothing to delete. members lists the cluster's
// nodes.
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

// isDestroyed reports whether all members have confirmed the destruction. It requires at least one confirmation,
// because a standalone node is not listed as a member.
func (rk *RevokedKey) isDestroyed(members []string) bool {
	return len(rk.ConfirmedBy) > 0 && len(rk.UnconfirmedNodes(members)) == 0
}

func copyKeys(r kv.Reader, ref KeyRef, limit int) ([][]byte, error) {
	return firstKeys(r, kv.Prefix(ref.recordKey(copyPrefix)), limit)
}

func expiredKeys(r kv.Reader, now mail.Time, limit int) ([][]byte, error) {
	return firstKeys(r, kv.Range{From: []byte(expiryPrefix), To: expiryKey(now+1, nil)}, limit)
}

// Apply deletes the records and returns their number.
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

// deleteExpired deletes an entry of the expiry index and the record that it refers to.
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

// purgeRevoked deletes up to limit copies of a key, if the key is revoked. Once none is left and all nodes have
// confirmed, it also deletes the RevokedKey.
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
