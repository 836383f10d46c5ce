package attachment

import (
	"bytes"
	"encoding/binary"
	"io"
)

// The stream of a Visio drawing is a tree of blocks, most of them packed. A list of some kind holds
// the pieces of a compound file: an object, or the macros.
//
// Nobody has published this format. What stands here is what the sources of libvisio
// (VSDDocumentStructure.h, VSDInternalStream.cpp) and Apache POI (hdgf) tell, and the test documents.
const (
	visioTrailer = 0x24 // where the stream tells of the first block
	visioPointer = 18   // bytes that tell of a block: its kind, a number, offset, length, and form
	visioPieces  = 0x0D
	visioPiece   = 0x1F

	maxVisioBlocks = 100_000
	maxVisioDepth  = 20
	maxVisioList   = 2 << 20  // bytes
	maxVisioBlock  = 32 << 20 // of one with content
)

// visio reads a drawing.
type visio struct {
	d    *document
	r    *view
	seen map[uint32]bool // lists, by their offsets
	left int             // blocks
}

// visio looks for the macros and objects of a drawing.
func (d *document) visio(e *entry) error {
	v := &visio{d: d, r: d.s.view(e), seen: map[uint32]bool{}, left: maxVisioBlocks}
	first := make([]byte, visioPointer)
	if n, _ := v.r.ReadAt(first, visioTrailer); n < len(first) {
		return errSectors
	}
	return v.list(first, 0)
}

// block is what a pointer points to, unpacked, and where its content begins.
func (v *visio) block(pointer []byte, most int) (content []byte, shift int, err error) {
	offset, length, form := binary.LittleEndian.Uint32(pointer[8:]), binary.LittleEndian.Uint32(pointer[12:]), pointer[16]
	r := &counted{v.d.l, io.NewSectionReader(v.r, int64(offset), min(int64(length), int64(most)+1))}
	if content, err = io.ReadAll(r); err != nil {
		return nil, 0, err
	}
	if form&2 != 0 {
		content, shift = unpackVisio(content, most), 4
		v.d.l.bytes += int64(len(content))
	}
	if len(content) > most {
		return nil, 0, exceeded("part of it is too large")
	}
	return content, shift, v.d.l.room()
}

// list goes through the blocks that one tells of.
func (v *visio) list(pointer []byte, depth int) error {
	offset := binary.LittleEndian.Uint32(pointer[8:])
	if v.seen[offset] {
		return nil
	}
	if depth > maxVisioDepth {
		return v.d.fails(exceeded("its parts are nested too deeply"))
	}
	v.seen[offset] = true
	b, shift, err := v.block(pointer, maxVisioList)
	if err != nil || len(b) < shift+4 {
		return v.d.fails(err)
	}
	at := int64(binary.LittleEndian.Uint32(b[shift:])) + int64(shift) - 4 // a size, a count, and a number stand before the pointers
	if at < 0 || at+12 > int64(len(b)) {
		return nil
	}
	count := binary.LittleEndian.Uint32(b[at+4:])
	var pieces []byte
	for b = b[at+12:]; count > 0 && len(b) >= visioPointer; count-- {
		one := b[:visioPointer]
		b = b[visioPointer:]
		if v.left--; v.left < 0 {
			return exceeded("it has too many parts")
		}
		kind, form := binary.LittleEndian.Uint32(one), one[16]
		switch {
		case pointer[0] == visioPieces && kind == visioPiece:
			var piece []byte
			piece, _, err = v.block(one, maxVisioBlock-len(pieces))
			pieces = append(pieces, piece[min(4, len(piece)):]...)
		case form>>4 == 5:
			err = v.list(one, depth+1)
		case form>>4 >= 8:
			err = v.page(one)
		}
		if err := v.d.fails(err); err != nil {
			return err
		}
	}
	if len(pieces) == 0 {
		return nil
	}
	return v.d.fails(v.d.compound(pieces))
}

// page looks for the objects that stand among the shapes of a page, in one piece.
func (v *visio) page(pointer []byte) error {
	b, _, err := v.block(pointer, maxVisioBlock)
	for err == nil {
		i := bytes.Index(b, []byte(compoundHead))
		if i < 0 {
			return nil
		}
		if err = v.d.fails(v.d.compound(b[i:])); err == nil {
			err = v.d.l.room()
		}
		b = b[i+len(compoundHead):]
	}
	return err
}

// unpackVisio unpacks a block: a byte of flags, then eight items, each a byte or two that tell where
// in the last 4096 bytes something stood, and how long it was. It stops behind so many bytes.
func unpackVisio(packed []byte, most int) (out []byte) {
	const window = 4096
	for len(packed) > 0 && len(out) <= most {
		flags := packed[0]
		packed = packed[1:]
		for bit := 0; bit < 8 && len(packed) > 0; bit++ {
			if flags>>bit&1 != 0 {
				out = append(out, packed[0])
				packed = packed[1:]
				continue
			}
			if len(packed) < 2 {
				return out
			}
			from, length := int(packed[0])|int(packed[1]&0xF0)<<4, int(packed[1]&15)+3
			packed = packed[2:]
			back := (len(out) - from - 18) & (window - 1)
			if back == 0 {
				back = window
			}
			for range length {
				c := byte(0)
				if back <= len(out) {
					c = out[len(out)-back]
				}
				out = append(out, c)
			}
		}
	}
	return out
}
