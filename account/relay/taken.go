package relay

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// takenRows are the files that local programs have left on a node, and whose mail is stored. A row
// goes when its file has gone: were the node to die between the two, it would take the mail twice.
//
//	Rd/<node>\0<name>  nothing
const takenRows = "Rd/"

// Bounds of Taken.
const (
	maxTakenName = 100
	MaxGone      = 1000 // of one command
)

// Taken notes that the mail in a file is stored.
type Taken struct {
	Node string   `cbor:"1,keyasint"`
	Name string   `cbor:"2,keyasint"`           // of the file; no other ever has it
	Gone []string `cbor:"3,keyasint,omitempty"` // files whose mail was stored before, and that are removed
}

func takenKey(node, name string) []byte {
	return append(ofAccount(takenRows, mail.Login(node)), name...)
}

// Apply notes it. mail.Exists: the mail was stored before.
func (t Taken) Apply(tx kv.Tx) error {
	if t.Node == "" || t.Name == "" || len(t.Name) > maxTakenName || len(t.Gone) > MaxGone {
		return mail.Fail(mail.Invalid, fmt.Sprintf("invalid pickup file name %q on node %q, or too many names (%d)", t.Name, t.Node, len(t.Gone)))
	}
	was, err := tx.Get(takenKey(t.Node, t.Name))
	if err != nil {
		return err
	}
	if was != nil {
		return mail.Fail(mail.Exists, fmt.Sprintf("the message in %s is already stored", t.Name))
	}
	for _, name := range t.Gone {
		if err := tx.Delete(takenKey(t.Node, name)); err != nil {
			return err
		}
	}
	return tx.Set(takenKey(t.Node, t.Name), []byte{1})
}

// Taken gives the names of a node's files whose mail is stored.
func (r Reader) Taken(node string, err *error) iter.Seq[string] {
	return func(yield func(string) bool) {
		prefix := ofAccount(takenRows, mail.Login(node))
		for k := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			if !yield(string(k[len(prefix):])) {
				return
			}
		}
	}
}

// HasTaken reports whether the mail in a node's file is stored.
func (r Reader) HasTaken(node, name string) (bool, error) {
	v, err := r.R.Get(takenKey(node, name))
	return v != nil, err
}

// Undo takes the note of the file back: nobody had room for its mail, which is tried again.
func (t Taken) Undo(tx kv.Tx) error { return tx.Delete(takenKey(t.Node, t.Name)) }
