package history

import (
	"bytes"
	"encoding/binary"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A sheet has what searches look at of some thousand attempts, one behind the other: it is read
// in a tenth of the time that their rows take, and only rows that may be wanted are looked up. Rows
// remain the truth; where there is no sheet, or one is damaged, they are walked through.
//
// About one attempt in a thousand writes one, by chance of its place, so nobody has to count. It
// leaves out the newest attempts, most of which are still on their way, and ends where the sheet
// before begins. What a removed account has had stays there, found by nobody, until it is old.
const (
	sheetOdds  = 10                 // bits of chance: one in 1024
	freshRows  = 2048               // in no sheet yet
	maxSheet   = 4096               // attempts; what is beyond them stays without,
	maxRead    = 8 << 20            // and so does what is beyond so many bytes of rows
	usualSheet = 128 << 10          // bytes
	maxHead    = 512                // bytes of one; what has more is looked up
	spread     = 0x9e3779b97f4a7c15 // places over all numbers
)

// due reports whether this attempt's turn is to write a sheet.
func due(p Place) bool { return (uint64(p.ID)+uint64(p.N))*spread>>(64-sheetOdds) == 0 }

// sheet writes the next one. All rows of IDs before id are there.
func (w *Writer) sheet(id mail.ID) (err error) {
	upper := kv.PrefixEnd([]byte(indexRows))
	for _, v := range w.Tx.Scan([]byte(sheetRows), kv.PrefixEnd([]byte(sheetRows)), &err) {
		if s, ok := openSheet(v); ok {
			upper = append([]byte(indexRows), s.newest...)
		}
		break
	}
	if err != nil {
		return err
	}
	var b, last []byte // last: the inverted ID of the row before
	events := events{r: w.Tx}
	n, read := 0, 0
	for k, v := range w.Tx.Scan(appendID([]byte(indexRows), id-1), upper, &err) {
		key, ok := cutKey(k)
		if !ok {
			continue
		}
		if at := idOf(k); !bytes.Equal(at, last) { // what stands under one ID stays together
			if n >= freshRows+maxSheet || read >= maxRead {
				break
			}
			if b == nil && n >= freshRows {
				b = append(append(make([]byte, 0, usualSheet), form), at...)
			}
			last = append(last[:0], at...)
		}
		if n, read = n+1, read+len(v); b == nil {
			continue
		}
		if b, err = appendHead(b, &key, v, &events); err != nil {
			return err
		}
	}
	if err != nil || b == nil {
		return err
	}
	return w.Tx.Set(append([]byte(sheetRows), last...), b)
}

// appendHead writes what searches look at of one attempt: the key behind indexRows, its state if
// that is the last one it will have, and the row up to its recipients. Of one with very many
// recipients there is only the key.
func appendHead(b []byte, k *placeKey, v []byte, events *events) ([]byte, error) {
	key := appendN(k.part[len(indexRows):len(k.part):len(k.part)], k.place.N)
	b = append(binary.AppendUvarint(b, uint64(len(key))), key...)
	head := headOf(v)
	if len(head) > maxHead {
		return append(b, byte(AnyState), 0), nil
	}
	of, err := events.of(k)
	b = append(b, byte(lastState(v, of)))
	return append(binary.AppendUvarint(b, uint64(len(head))), head...), err
}

// lastState is the state of an attempt if it will have no other, or else AnyState.
func lastState(v []byte, events [][]byte) State {
	state, sure := stateAtOnce(v, events)
	if !sure {
		e, err := entryOf("", Place{}, v, events)
		if err != nil {
			return AnyState
		}
		state = e.State
	}
	if state == StateDelivered || state == StateRefused {
		return state
	}
	return AnyState
}

// headOf is as much of an attempt's row as match and over read.
func headOf(v []byte) []byte {
	r := row{b: v}
	r.begin()
	flags := r.byte()
	r.take(9)
	r.take(uint64(r.byte()))
	r.text()
	for n := r.uvarint(); n > 0 && r.err == nil; n-- {
		r.text()
	}
	if r.err != nil || flags&hasMany != 0 {
		return v
	}
	return v[:len(v)-len(r.b)]
}

// sheet is one that is read. Its parts share the row's memory.
type sheet struct {
	newest []byte // inverted ID
	row
}

func openSheet(v []byte) (s sheet, ok bool) {
	s.b = v
	s.begin()
	s.newest = s.take(idBytes)
	return s, s.err == nil
}

// next gives one attempt after the other; no key: there are no more.
func (s *sheet) next() (key []byte, state State, head []byte) {
	if len(s.b) == 0 {
		return nil, 0, nil
	}
	key, state, head = s.text(), State(s.byte()), s.text()
	if s.err != nil {
		return nil, 0, nil
	}
	return key, state, head
}
