package attachment

import (
	"bytes"
	"encoding/binary"
	"io"
)

// The stream of a Visio drawing is a tree of blocks, most of them compressed. A list of type visioOLEList holds the
// fragments of a compound file, which is an embedded object or the macros.
//
// The format is unpublished. This file is based on the sources of libvisio (VSDDocumentStructure.h,
// VSDInternalStream.cpp) and Apache POI (hdgf), and on the test documents.
const (
	visioTrailerOffset = 0x24 // offset of the pointer to the root block
	visioPointerSize   = 18   // size of a block pointer: type, a number, offset, length and format
	visioOLEList       = 0x0D
	visioOLEData       = 0x1F

	maxVisioBlocks    = 100_000
	maxVisioDepth     = 20
	maxVisioListSize  = 2 << 20  // bytes in a list block
	maxVisioBlockSize = 32 << 20 // bytes in a data block
)

// visioParser walks the block tree of a Visio drawing.
type visioParser struct {
	d          *oleDocument
	r          *cfbReaderAt
	seen       map[uint32]bool // offsets of the lists already visited
	blocksLeft int             // counts down from maxVisioBlocks
}

// inspectVisio inspects the macros and embedded objects of a Visio drawing.
func (d *oleDocument) inspectVisio(e *cfbEntry) error {
	v := &visioParser{d: d, r: d.cf.readerAt(e), seen: map[uint32]bool{}, blocksLeft: maxVisioBlocks}
	first := make([]byte, visioPointerSize)
	if n, _ := v.r.ReadAt(first, visioTrailerOffset); n < len(first) {
		return errCorruptCFB
	}
	return v.walkList(first, 0)
}

// readBlock returns the decompressed block that pointer refers to. shift is the offset of the payload within
// content.
func (v *visioParser) readBlock(pointer []byte, limit int) (content []byte, shift int, err error) {
	offset, length, format := binary.LittleEndian.Uint32(pointer[8:]), binary.LittleEndian.Uint32(pointer[12:]), pointer[16]
	r := &meteredReader{v.d.ins, io.NewSectionReader(v.r, int64(offset), min(int64(length), int64(limit)+1))}
	if content, err = io.ReadAll(r); err != nil {
		return nil, 0, err
	}
	if format&2 != 0 {
		content, shift = decompressVisio(content, limit), 4
		v.d.ins.bytes += int64(len(content))
	}
	if len(content) > limit {
		return nil, 0, fileLimitError("part of it is too large")
	}
	return content, shift, v.d.ins.checkLimits()
}

// walkList inspects the blocks in the list that pointer refers to.
func (v *visioParser) walkList(pointer []byte, depth int) error {
	offset := binary.LittleEndian.Uint32(pointer[8:])
	if v.seen[offset] {
		return nil
	}
	if depth > maxVisioDepth {
		return v.d.recordError(fileLimitError("its parts are nested too deeply"))
	}
	v.seen[offset] = true
	b, shift, err := v.readBlock(pointer, maxVisioListSize)
	if err != nil || len(b) < shift+4 {
		return v.d.recordError(err)
	}
	off := int64(binary.LittleEndian.Uint32(b[shift:])) + int64(shift) - 4 // a size, a count and another number precede the pointers
	if off < 0 || off+12 > int64(len(b)) {
		return nil
	}
	count := binary.LittleEndian.Uint32(b[off+4:])
	var oleData []byte
	for b = b[off+12:]; count > 0 && len(b) >= visioPointerSize; count-- {
		child := b[:visioPointerSize]
		b = b[visioPointerSize:]
		if v.blocksLeft--; v.blocksLeft < 0 {
			return fileLimitError("it has too many parts")
		}
		kind, format := binary.LittleEndian.Uint32(child), child[16]
		switch {
		case pointer[0] == visioOLEList && kind == visioOLEData:
			var chunk []byte
			chunk, _, err = v.readBlock(child, maxVisioBlockSize-len(oleData))
			oleData = append(oleData, chunk[min(4, len(chunk)):]...)
		case format>>4 == 5:
			err = v.walkList(child, depth+1)
		case format>>4 >= 8:
			err = v.inspectPage(child)
		}
		if err := v.d.recordError(err); err != nil {
			return err
		}
	}
	if len(oleData) == 0 {
		return nil
	}
	return v.d.recordError(v.d.inspectNestedOLE(oleData))
}

// inspectPage inspects the compound files that are stored contiguously among the shapes of a page.
func (v *visioParser) inspectPage(pointer []byte) error {
	b, _, err := v.readBlock(pointer, maxVisioBlockSize)
	for err == nil {
		i := bytes.Index(b, []byte(cfbSignature))
		if i < 0 {
			return nil
		}
		if err = v.d.recordError(v.d.inspectNestedOLE(b[i:])); err == nil {
			err = v.d.ins.checkLimits()
		}
		b = b[i+len(cfbSignature):]
	}
	return err
}

// decompressVisio decompresses a block. Each flag byte is followed by eight items. An item is either a literal
// byte, or two bytes with the position and length of a match in the last 4096 bytes. Decompression stops soon after
// the output exceeds limit bytes.
func decompressVisio(compressed []byte, limit int) (out []byte) {
	const window = 4096
	for len(compressed) > 0 && len(out) <= limit {
		flags := compressed[0]
		compressed = compressed[1:]
		for bit := 0; bit < 8 && len(compressed) > 0; bit++ {
			if flags>>bit&1 != 0 {
				out = append(out, compressed[0])
				compressed = compressed[1:]
				continue
			}
			if len(compressed) < 2 {
				return out
			}
			from, length := int(compressed[0])|int(compressed[1]&0xF0)<<4, int(compressed[1]&15)+3
			compressed = compressed[2:]
			distance := (len(out) - from - 18) & (window - 1)
			if distance == 0 {
				distance = window
			}
			for range length {
				c := byte(0)
				if distance <= len(out) {
					c = out[len(out)-distance]
				}
				out = append(out, c)
			}
		}
	}
	return out
}
