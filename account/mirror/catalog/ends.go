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

// Most bounds the rows that one command names or removes.
const Most = 500

// Doomed is a key that nobody may have any more. The row stays until its copies are gone, and all nodes
// have said that they have destroyed their part.
type Doomed struct {
	Ref    Ref         `cbor:"-"`
	Domain mail.Domain `cbor:"1,keyasint"`
	At     mail.Time   `cbor:"2,keyasint"`
	Done   []string    `cbor:"3,keyasint,omitempty"` // nodes that have said so
}

// Silent are those of some nodes that have not.
func (d *Doomed) Silent(nodes []string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(d.Done, n) })
}

// decodeDoomed: the key of the row says all that matters.
func decodeDoomed(of Ref, v []byte) (d Doomed) {
	if kv.Decode(v, &d) != nil {
		d = Doomed{}
	}
	d.Ref = of
	return d
}

// Doomed gives those of an account, or of all.
func (r Reader) Doomed(of mail.Login, err *error) iter.Seq[Doomed] {
	return func(yield func(Doomed) bool) {
		prefix := ofAll(doomedRows, of)
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			if ref, _, ok := cutRef(k[len(doomedRows):]); ok && !yield(decodeDoomed(ref, v)) {
				return
			}
		}
	}
}

// Confirm says that a node has destroyed its part of some keys.
type Confirm struct {
	Node string `cbor:"1,keyasint"`
	Keys []Ref  `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Confirm) NoResult() {}

// Apply notes it.
func (c Confirm) Apply(tx kv.Tx) error {
	if len(c.Keys) > Most {
		return tooMany(len(c.Keys))
	}
	for _, ref := range c.Keys {
		v, err := tx.Get(ref.row(doomedRows))
		if err != nil {
			return err
		}
		if d := decodeDoomed(ref, v); v != nil && !slices.Contains(d.Done, c.Node) {
			d.Done = append(d.Done, c.Node)
			if err := tx.Set(ref.row(doomedRows), kv.Encode(d)); err != nil {
				return err
			}
		}
	}
	return nil
}

func tooMany(n int) error {
	return mail.Fail(mail.Invalid, fmt.Sprintf("%d keys in one command; at most %d", n, Most))
}

// Expire removes Most rows or less: what is past its time, and what belongs to some doomed keys.
type Expire struct {
	Doomed []Ref `cbor:"1,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ int) { return }

// Due gives what is to be proposed; nil: nothing. members are the nodes of the cluster.
func (r Reader) Due(now mail.Time, members []string) (*Expire, error) {
	var c Expire
	var err error
	for d := range r.Doomed("", &err) {
		left, lerr := copiesOf(r.R, d.Ref, 1)
		if lerr != nil {
			return nil, lerr
		}
		if len(left) > 0 || d.isOver(members) {
			if c.Doomed = append(c.Doomed, d.Ref); len(c.Doomed) == Most {
				break
			}
		}
	}
	if err != nil {
		return nil, err
	}
	past, err := pastEnds(r.R, now, 1)
	if err != nil || len(past)+len(c.Doomed) == 0 {
		return nil, err
	}
	return &c, nil
}

// isOver: a node that was never in a cluster is no member of one, and has to say it all the same.
func (d *Doomed) isOver(members []string) bool { return len(d.Done) > 0 && len(d.Silent(members)) == 0 }

func copiesOf(r kv.Reader, of Ref, most int) ([][]byte, error) {
	return keysOf(r, kv.Prefix(of.row(copyRows)), most)
}

func pastEnds(r kv.Reader, now mail.Time, most int) ([][]byte, error) {
	return keysOf(r, kv.Range{From: []byte(endRows), To: endKey(now+1, nil)}, most)
}

// Apply does it, and says how many went.
func (c Expire) Apply(m *spool.Txn, members []string) (n int, err error) {
	if len(c.Doomed) > Most {
		return 0, tooMany(len(c.Doomed))
	}
	past, err := pastEnds(m.Tx, m.Now, Most)
	for _, key := range past {
		if err == nil {
			err = end(m, key)
		}
	}
	n = len(past)
	for _, ref := range c.Doomed {
		if err != nil || n >= Most {
			break
		}
		var gone int
		gone, err = sweep(m, ref, members, Most-n)
		n += gone
	}
	return n, err
}

// end removes a row of ends, and what it is about.
func end(m *spool.Txn, key []byte) error {
	if err := m.Tx.Delete(key); err != nil {
		return err
	}
	switch row := key[min(len(key), len(endRows)+8):]; {
	case bytes.HasPrefix(row, []byte(copyRows)):
		return dropCopy(m, row)
	case bytes.HasPrefix(row, []byte(usageRows)):
		return m.Tx.Delete(row)
	}
	return nil
}

// sweep removes copies of a key if it is doomed, and at last the row that says so.
func sweep(m *spool.Txn, of Ref, members []string, most int) (int, error) {
	v, err := m.Tx.Get(of.row(doomedRows))
	if err != nil || v == nil {
		return 0, err
	}
	keys, err := copiesOf(m.Tx, of, most)
	for _, key := range keys {
		if err == nil {
			err = dropCopy(m, key)
		}
	}
	if d := decodeDoomed(of, v); err != nil || len(keys) == most || !d.isOver(members) {
		return len(keys), err
	}
	return len(keys) + 1, m.Tx.Delete(of.row(doomedRows))
}
