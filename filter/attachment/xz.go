package attachment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"github.com/ulikunitz/xz/lzma"
)

// This file parses the xz container, which yields the size of each block in advance. The dictionary then never
// needs to be larger than the content. Section numbers refer to tukaani.org/xz/xz-file-format.txt.

const xzMagic = "\xFD7zXZ\x00"

var errCorruptXZ = errors.New("corrupt xz file")

// xzBlock is an independently compressed block of an xz file.
type xzBlock struct {
	compressed []byte
	dictSize   uint64
	size       int64
}

// xzReader decompresses the blocks of an xz file in order.
type xzReader struct {
	blocks []xzBlock
	r      io.Reader
}

func newXZReader(data []byte) (*xzReader, error) {
	x := &xzReader{}
	for bytes.HasPrefix(data, []byte(xzMagic)) && len(data) > 12 {
		checkSize := xzCheckSize(data[7])
		data = data[12:]
		for len(data) > 0 && data[0] != 0 { // a zero byte starts the index
			b, rest, err := readXZBlock(data, checkSize)
			if err != nil {
				return nil, err
			}
			x.blocks = append(x.blocks, b)
			data = rest
		}
		next := bytes.Index(data, []byte(xzMagic)) // streams may be concatenated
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

// xzCheckSize returns the size in bytes of a block checksum of the given type (2.1.1.2).
func xzCheckSize(kind byte) int {
	if kind &= 0xF; kind == 0 {
		return 0
	}
	return 4 << ((kind - 1) / 3)
}

// readXZBlock parses the block at the start of data without decompressing it, and returns the data after it.
func readXZBlock(data []byte, checkSize int) (b xzBlock, rest []byte, err error) {
	headerLen := (int(data[0]) + 1) * 4
	if headerLen > len(data) {
		return b, nil, errCorruptXZ
	}
	r := &varintReader{data[2:headerLen]}
	flags := data[1]
	for _, bit := range []byte{0x40, 0x80} { // skip the optional sizes, which lzma2Size computes
		if flags&bit != 0 {
			r.next()
		}
	}
	if flags&3 != 0 || r.next() != 0x21 || r.next() != 1 || len(r.rest) == 0 || r.rest[0] > 40 {
		return b, nil, unreadableError("it uses an unsupported xz filter")
	}
	b.dictSize = uint64(2|r.rest[0]&1) << (r.rest[0]/2 + 11)
	b.compressed = data[headerLen:]
	end, size := lzma2Size(b.compressed)
	b.size = size
	b.compressed = b.compressed[:end]
	end = headerLen + (end+3)/4*4 + checkSize
	return b, data[min(end, len(data)):], nil
}

// lzma2Size walks the chunk headers of an LZMA2 stream, and returns its compressed and decompressed sizes.
func lzma2Size(data []byte) (end int, size int64) {
	for end < len(data) {
		chunk := data[end:]
		control := chunk[0]
		switch {
		case control == 0:
			return end + 1, size
		case control < 0x80 && len(chunk) >= 3: // uncompressed chunk
			n := int(binary.BigEndian.Uint16(chunk[1:])) + 1
			size += int64(n)
			end += 3 + n
		case control >= 0x80 && len(chunk) >= 6:
			size += int64(control&0x1F)<<16 + int64(binary.BigEndian.Uint16(chunk[1:])) + 1
			end += 5 + int(binary.BigEndian.Uint16(chunk[3:])) + 1
			if control >= 0xC0 { // a properties byte follows
				end++
			}
		default:
			return len(data), size
		}
	}
	return len(data), size
}

// varintReader reads variable-length integers with 7 bits per byte (1.2).
type varintReader struct{ rest []byte }

func (r *varintReader) next() uint64 {
	n, size := binary.Uvarint(r.rest)
	r.rest = r.rest[max(size, 0):]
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
		dictSize := max(min(b.dictSize, uint64(b.size)), lzma.MinDictCap)
		if dictSize > maxDictionary {
			return 0, errDictionaryTooLarge
		}
		r, err := lzma.Reader2Config{DictCap: int(dictSize)}.NewReader2(bytes.NewReader(b.compressed))
		if err != nil {
			return 0, err
		}
		x.r = readAheadReader{r}
	}
}
