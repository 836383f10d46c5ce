package attachment

import (
	"bytes"
	"encoding/binary"
	"io"
	"maps"
	"slices"
)

// slidesPassword is with what PowerPoint 2003 and 2007 encrypted presentations that only their author
// may change. They open without a question ([MS-OFFCRYPTO] 2.4.2.3).
const slidesPassword = "/01Hannes Ruescher/01"

// The records of an encrypted presentation that are not encrypted themselves, and those that matter
// here of the others ([MS-PPT] 2.13.24).
const (
	recordEdit    = 0x0FF5 // the last change, which tells of the one before
	recordPlaces  = 0x1772 // where the parts are that it has changed
	recordLock    = 0x2F14
	recordObject  = 0x1011
	maxSlideEdits = 1000
	maxSlideParts = 100_000
)

// slides is an encrypted presentation.
type slides struct {
	d      *document
	r      *view
	places map[uint32]int64 // of its parts, by their numbers
	lock   uint32           // the part that says how it is encrypted
}

// locked looks into an encrypted presentation, if it has that password. edit is where its last change stands.
func (d *document) locked(main *entry, edit int64, password string) error {
	p := &slides{d: d, r: d.s.view(main), places: map[uint32]int64{}}
	if err := p.findParts(edit); err != nil {
		return err
	}
	kind, how := p.record(p.places[p.lock], 4096)
	how = append([]byte{1, 0}, how...) // so begins what Excel writes
	if kind != recordLock || !isPassword(password, how) {
		return errEncrypted
	}
	for _, n := range slices.Sorted(maps.Keys(p.places)) {
		if err := p.part(n, keyOf(password, how, n)); err != nil {
			return err
		}
	}
	return d.l.room()
}

// record reads one that is not encrypted, up to so many bytes.
func (p *slides) record(at int64, most uint32) (kind int, content []byte) {
	var head [recordHead]byte
	if n, _ := p.r.ReadAt(head[:], at); n < len(head) {
		return 0, nil
	}
	content = make([]byte, min(binary.LittleEndian.Uint32(head[4:]), most))
	n, _ := p.r.ReadAt(content, at+recordHead)
	return int(binary.LittleEndian.Uint16(head[2:])), content[:n]
}

// findParts goes back through the changes. What the last one says of a part counts.
func (p *slides) findParts(edit int64) error {
	for range maxSlideEdits {
		kind, change := p.record(edit, 64)
		if kind != recordEdit || len(change) < 28 {
			return errSectors
		}
		if p.lock == 0 && len(change) >= 32 {
			p.lock = binary.LittleEndian.Uint32(change[28:])
		}
		kind, list := p.record(int64(binary.LittleEndian.Uint32(change[12:])), 5*maxSlideParts)
		if kind != recordPlaces {
			return errSectors
		}
		for len(list) >= 4 { // a first number and how many follow it, then their places
			first, count := binary.LittleEndian.Uint32(list)&0xFFFFF, binary.LittleEndian.Uint32(list)>>20
			for list = list[4:]; count > 0 && len(list) >= 4; first, count, list = first+1, count-1, list[4:] {
				if _, there := p.places[first]; !there {
					p.places[first] = int64(binary.LittleEndian.Uint32(list))
				}
			}
		}
		if len(p.places) > maxSlideParts {
			return exceeded("it has too many parts")
		}
		before := int64(binary.LittleEndian.Uint32(change[8:]))
		if before == 0 || before >= edit {
			return nil
		}
		edit = before
	}
	return exceeded("it has too many revisions")
}

// part looks at one that may be an object or the macros.
func (p *slides) part(n uint32, key []byte) error {
	var head [recordHead]byte
	if n, _ := p.r.ReadAt(head[:], p.places[n]); n < len(head) {
		return nil
	}
	plain := decrypted(key, head[:])
	if binary.LittleEndian.Uint16(plain[2:]) != recordObject {
		return p.d.l.room()
	}
	size := int64(binary.LittleEndian.Uint32(plain[4:])) + recordHead
	in := &file{in: p.d.f, r: &counted{p.d.l, io.NewSectionReader(p.r, p.places[n], size)}}
	defer p.d.l.leave(in)
	all, err := p.d.l.all(in)
	if err != nil {
		return err
	}
	plain = decrypted(key, all)
	return p.d.fails(p.d.object(bytes.NewReader(plain), 0, plain))
}
