package attachment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"github.com/ulikunitz/xz/lzma"
)

// This file reads the container of xz, which tells how long everything is, and needs no more memory
// than the content is long. The format: tukaani.org/xz/xz-file-format.txt; numbers below are its
// sections.

const xzMagic = "\xFD7zXZ\x00"

var errXZ = errors.New("corrupt xz file")

// xzBlock is a piece that is unpacked by itself.
type xzBlock struct {
	packed     []byte
	dictionary uint64
	size       int64
}

// xzReader unpacks one after the other.
type xzReader struct {
	blocks []xzBlock
	r      io.Reader
}

func newXZ(data []byte) (*xzReader, error) {
	x := &xzReader{}
	for bytes.HasPrefix(data, []byte(xzMagic)) && len(data) > 12 {
		sum := xzSum(data[7])
		data = data[12:]
		for len(data) > 0 && data[0] != 0 { // 0: the list of blocks
			b, rest, err := readXZBlock(data, sum)
			if err != nil {
				return nil, err
			}
			x.blocks = append(x.blocks, b)
			data = rest
		}
		next := bytes.Index(data, []byte(xzMagic)) // files may follow each other
		if next < 0 {
			break
		}
		data = data[next:]
	}
	if len(x.blocks) == 0 {
		x.r = bytes.NewReader(nil)
	}
	return x, nil
}

// xzSum is how long the checksums are (2.1.1.2).
func xzSum(kind byte) int {
	if kind &= 0xF; kind == 0 {
		return 0
	}
	return 4 << ((kind - 1) / 3)
}

// readXZBlock reads where a block ends, without unpacking it.
func readXZBlock(data []byte, sum int) (b xzBlock, rest []byte, err error) {
	head := (int(data[0]) + 1) * 4
	if head > len(data) {
		return b, nil, errXZ
	}
	s := &xzNumbers{data[2:head]}
	flags := data[1]
	for _, bit := range []byte{0x40, 0x80} { // sizes, which the pieces tell as well
		if flags&bit != 0 {
			s.next()
		}
	}
	if flags&3 != 0 || s.next() != 0x21 || s.next() != 1 || len(s.rest) == 0 || s.rest[0] > 40 {
		return b, nil, closed("it uses an unsupported xz filter")
	}
	b.dictionary = uint64(2|s.rest[0]&1) << (s.rest[0]/2 + 11)
	b.packed = data[head:]
	end, size := lzma2Size(b.packed)
	b.size = size
	b.packed = b.packed[:end]
	end = head + (end+3)/4*4 + sum
	return b, data[min(end, len(data)):], nil
}

// lzma2Size walks through the pieces of LZMA2: where they end, and how long they are unpacked.
func lzma2Size(data []byte) (end int, size int64) {
	for end < len(data) {
		piece := data[end:]
		control := piece[0]
		switch {
		case control == 0:
			return end + 1, size
		case control < 0x80 && len(piece) >= 3: // not packed
			n := int(binary.BigEndian.Uint16(piece[1:])) + 1
			size += int64(n)
			end += 3 + n
		case control >= 0x80 && len(piece) >= 6:
			size += int64(control&0x1F)<<16 + int64(binary.BigEndian.Uint16(piece[1:])) + 1
			end += 5 + int(binary.BigEndian.Uint16(piece[3:])) + 1
			if control >= 0xC0 { // how it is packed changes
				end++
			}
		default:
			return len(data), size
		}
	}
	return len(data), size
}

// xzNumbers reads numbers of 7 bits a byte (1.2).
type xzNumbers struct{ rest []byte }

func (s *xzNumbers) next() uint64 {
	n, size := binary.Uvarint(s.rest)
	s.rest = s.rest[max(size, 0):]
	return n
}

func (x *xzReader) size() (out int64) {
	for _, b := range x.blocks {
		out += b.size
	}
	return out
}

func (x *xzReader) Read(p []byte) (int, error) {
	for {
		if x.r != nil {
			n, err := x.r.Read(p)
			if err != io.EOF || len(x.blocks) == 0 {
				return n, err
			}
			if x.r = nil; n > 0 {
				return n, nil
			}
		}
		b := x.blocks[0]
		x.blocks = x.blocks[1:]
		needs := max(min(b.dictionary, uint64(b.size)), lzma.MinDictCap)
		if needs > maxDictionary {
			return 0, errDictionary
		}
		r, err := lzma.Reader2Config{DictCap: int(needs)}.NewReader2(bytes.NewReader(b.packed))
		if err != nil {
			return 0, err
		}
		x.r = r
	}
}
