package body

import (
	"encoding/binary"
	"errors"
	"slices"

	"bsmtpd/internal/kv"
)

// Check is what Verify must know of those who keep bodies.
type Check struct {
	// Users names every need of a body: the size that it is to have, and for people who
	// needs it. It is asked several times; first: for the first time.
	Users func(need func(id ID, size int64, by string), first bool) error

	// AtOnce bounds the bodies whose users are counted at once, and with them the memory of
	// a Verify: some 60 bytes each.
	AtOnce int

	Lost func(format string, args ...any) // tells that mail cannot be read, or will be dropped
	Odd  func(format string, args ...any) // tells of what only takes room
	Row  func()                           // is called for each row that is seen
}

// use is who needs a body.
type use struct {
	refs int32
	size int64
	by   string // one of them, for people; empty where it is not a message
}

// Verify compares each body with who needs it, and says how many there are. It takes them in
// order of ID, so many at a time that what is remembered of them stays bounded, and asks for
// their users again for each lot.
func (r Reader) Verify(c Check) (bodies, bytes int64, err error) {
	v := &verifier{Reader: r, Check: c}
	err = v.all()
	return v.bodies, v.bytes, err
}

type verifier struct {
	Reader
	Check
	bodies, bytes int64
}

func (v *verifier) all() error {
	for from, more := ID(0), true; more; {
		uses := map[ID]use{}
		below := ^ID(0)
		err := v.Users(func(id ID, size int64, by string) {
			if id < from || id >= below {
				return
			}
			u := uses[id]
			uses[id] = use{u.refs + 1, size, by}
			if len(uses) > 2*v.AtOnce {
				below = halve(uses)
			}
		}, from == 0)
		if err != nil {
			return err
		}
		if err := v.compareBodies(from, below, uses); err != nil {
			return err
		}
		from, more = below, below != ^ID(0)
	}
	return nil
}

// halve drops the bodies of the greater half and says where that begins.
func halve(uses map[ID]use) ID {
	ids := make([]ID, 0, len(uses))
	for id := range uses { //deterministic: sorted below
		ids = append(ids, id)
	}
	slices.Sort(ids)
	ids = ids[len(ids)/2:]
	for _, id := range ids {
		delete(uses, id)
	}
	return ids[0]
}

// kept is what is seen of one: the rows of its chunks follow each other.
type kept struct {
	id     ID
	chunks int
	size   int64
	bad    error // why a chunk cannot be read
}

// compareBodies goes through the chunks of all bodies from one ID to below
// another, and compares them with who needs them. What is left of uses at the end
// has no chunks at all.
func (v *verifier) compareBodies(from, below ID, uses map[ID]use) error {
	lower, upper := u64([]byte(chunkPrefix), uint64(from)), kv.PrefixEnd([]byte(chunkPrefix))
	if below != ^ID(0) {
		upper = u64([]byte(chunkPrefix), uint64(below))
	}
	var b kept
	var err error
	for k, value := range v.R.Scan(lower, upper, &err) {
		v.Row()
		k := k[len(chunkPrefix):]
		if len(k) < 8 {
			v.Odd("the key of a body chunk is damaged: %q", chunkPrefix+string(k))
			continue
		}
		if id := ID(binary.BigEndian.Uint64(k)); id != b.id {
			if err := v.compareBody(b, uses); err != nil {
				return err
			}
			b = kept{id: id}
		}
		have, err := v.readable(value)
		b.chunks++
		b.size += have
		if b.bad == nil {
			b.bad = err
		}
	}
	if err := errors.Join(err, v.compareBody(b, uses)); err != nil {
		return err
	}
	missing := make([]ID, 0, len(uses))
	for id := range uses { //deterministic: sorted below
		missing = append(missing, id)
	}
	slices.Sort(missing)
	for _, id := range missing {
		v.Lost("%s: its body is missing", uses[id].by)
	}
	return nil
}

// compareBody compares one body with who needs it, and takes it out of uses.
func (v *verifier) compareBody(b kept, uses map[ID]use) error {
	if b.chunks == 0 {
		return nil
	}
	u, used := uses[b.id]
	delete(uses, b.id)
	v.bodies++
	v.bytes += b.size
	row, err := readCount(v.R, b.id)
	switch {
	case kv.IsDamage(err):
		return err
	case err != nil && used:
		v.Lost("%s: %s", u.by, err)
	case err != nil:
		v.Odd("%s", err)
	case b.bad != nil && used:
		v.Lost("%s: its body cannot be read: %s", u.by, b.bad)
	case b.bad != nil:
		v.Odd("body %s cannot be read: %s", b.id, b.bad)
	case used && (b.chunks != row.Chunks || b.size != u.size):
		v.Lost("%s: its body has %d bytes in %d chunks instead of %d bytes in %d", u.by, b.size, b.chunks, u.size, row.Chunks)
	case used && int(u.refs) > row.Refs:
		v.Lost("%s: its body has %d references but a reference count of %d, so it would be deleted too early", u.by, u.refs, row.Refs)
	case used && int(u.refs) < row.Refs:
		v.Odd("the body of %s has a reference count of %d but %d references, so it would never be deleted", u.by, row.Refs, u.refs)
	case !used && row.Staged == 0:
		v.Odd("body %s of %d bytes belongs to no message", b.id, b.size)
	case !used:
		listed, err := v.R.Get(stagedKey(row.Staged, b.id))
		if err == nil && listed == nil {
			v.Odd("staged body %s of %d bytes has no envelope and would never be deleted", b.id, b.size)
		}
		return err
	}
	return nil
}
