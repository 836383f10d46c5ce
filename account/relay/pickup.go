package relay

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of a Pickup.
const (
	maxPickupNameBytes = 100
	MaxRemovedFiles    = 1000 // per command
)

// Pickup records that the message in a locally submitted file has been stored.
type Pickup struct {
	Node    string   `cbor:"1,keyasint"`
	Name    string   `cbor:"2,keyasint"`           // file name, never reused
	Removed []string `cbor:"3,keyasint,omitempty"` // previously picked-up files that have since been removed
}

func pickupKey(node, name string) []byte {
	return append(accountKey(pickupPrefix, mail.Login(node)), name...)
}

// Apply stores the file's marker and deletes the markers of p.Removed. It fails with mail.Exists if the message was
// already stored.
func (p Pickup) Apply(tx kv.Tx) error {
	if p.Node == "" || p.Name == "" || len(p.Name) > maxPickupNameBytes || len(p.Removed) > MaxRemovedFiles {
		return mail.Failf(mail.Invalid, "invalid pickup file name %q on node %q, or too many names (%d)", p.Name, p.Node, len(p.Removed))
	}
	old, err := tx.Get(pickupKey(p.Node, p.Name))
	if err != nil {
		return err
	}
	if old != nil {
		return mail.Failf(mail.Exists, "the message in %s is already stored", p.Name)
	}
	for _, name := range p.Removed {
		if err := tx.Delete(pickupKey(p.Node, name)); err != nil {
			return err
		}
	}
	return tx.Set(pickupKey(p.Node, p.Name), []byte{1})
}

// PickedUpFiles iterates over the names of a node's files whose messages are already stored.
func (r Reader) PickedUpFiles(node string, err *error) iter.Seq[string] {
	return func(yield func(string) bool) {
		prefix := accountKey(pickupPrefix, mail.Login(node))
		for k := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			if !yield(string(k[len(prefix):])) {
				return
			}
		}
	}
}

// IsPickedUp reports whether the message in a node's file is already stored.
func (r Reader) IsPickedUp(node, name string) (bool, error) {
	v, err := r.R.Get(pickupKey(node, name))
	return v != nil, err
}

// Undo deletes the file's marker so that the pickup is retried. It is used when no recipient had enough quota for
// the message.
func (p Pickup) Undo(tx kv.Tx) error { return tx.Delete(pickupKey(p.Node, p.Name)) }
