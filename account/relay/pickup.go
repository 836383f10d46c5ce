package relay

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// pickupPrefix are the files that local programs have left on a node, and whose mail is stored. A row
// goes when its file has gone: were the node to die between the two, it would take the mail twice.
//
//	Rd/<node>\0<name>  nothing
const pickupPrefix = "Rd/"

// Bounds of Taken.
const (
	maxPickupNameBytes = 100
	MaxRemovedFiles    = 1000 // of one command
)

// Pickup notes that the mail in a file is stored.
type Pickup struct {
	Node    string   `cbor:"1,keyasint"`
	Name    string   `cbor:"2,keyasint"`           // of the file; no other ever has it
	Removed []string `cbor:"3,keyasint,omitempty"` // files whose mail was stored before, and that are removed
}

func pickupKey(node, name string) []byte {
	return append(accountKey(pickupPrefix, mail.Login(node)), name...)
}

// Apply notes it. mail.Exists: the mail was stored before.
func (p Pickup) Apply(tx kv.Tx) error {
	if p.Node == "" || p.Name == "" || len(p.Name) > maxPickupNameBytes || len(p.Removed) > MaxRemovedFiles {
		return mail.Fail(mail.Invalid, fmt.Sprintf("invalid pickup file name %q on node %q, or too many names (%d)", p.Name, p.Node, len(p.Removed)))
	}
	old, err := tx.Get(pickupKey(p.Node, p.Name))
	if err != nil {
		return err
	}
	if old != nil {
		return mail.Fail(mail.Exists, fmt.Sprintf("the message in %s is already stored", p.Name))
	}
	for _, name := range p.Removed {
		if err := tx.Delete(pickupKey(p.Node, name)); err != nil {
			return err
		}
	}
	return tx.Set(pickupKey(p.Node, p.Name), []byte{1})
}

// PickedUpFiles gives the names of a node's files whose mail is stored.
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

// IsPickedUp reports whether the mail in a node's file is stored.
func (r Reader) IsPickedUp(node, name string) (bool, error) {
	v, err := r.R.Get(pickupKey(node, name))
	return v != nil, err
}

// Undo takes the note of the file back: nobody had room for its mail, which is tried again.
func (p Pickup) Undo(tx kv.Tx) error { return tx.Delete(pickupKey(p.Node, p.Name)) }
