package attachment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"github.com/ulikunitz/xz/lzma"
)

// This file parses enough of a 7z header to determine the cost of extraction in advance. The sevenzip library
// has far higher limits than ours, and runs key derivation for as many rounds as the archive specifies. The
// format is described in DOC/7zFormat.txt of the LZMA SDK (7-zip.org/sdk.html), and the methods in DOC/Methods.txt.

// sevenZipFolder is a sequence of files that are compressed together.
type sevenZipFolder struct {
	encrypted     bool
	unknownMethod string // ID of an unsupported method, in hex; empty if there is none
	dictSize      uint64
	size          uint64   // decompressed size
	sizes         []uint64 // size of each coder output
	coders        []sevenZipCoder
	packedStreams int // number of compressed input streams
}

// sevenZipCoder is one decoding step of a folder.
type sevenZipCoder struct {
	id      string
	props   []byte
	in, out int
}

// sevenZipHeader holds the header data that is checked before the library opens an archive.
type sevenZipHeader struct {
	folders []sevenZipFolder
	files   int
	empty   bool // the archive consists of its signature header
}

const (
	sevenZipAES   = "\x06\xF1\x07\x01"
	sevenZipLZMA  = "\x03\x01\x01"
	sevenZipLZMA2 = "\x21"

	maxSevenZipHeaderSize = 8 << 20 // decompressed bytes
	maxSevenZipCount      = 100_000 // limit on every count in the header
)

var (
	errCorruptSevenZip  = errors.New("corrupt 7z header")
	errNoSevenZipHeader = errors.New("the 7z header is beyond the end of the file")
)

// findSevenZipHeader returns the archive's header, which the 32-byte signature header points to.
func findSevenZipHeader(data []byte) ([]byte, error) {
	const start = 32
	if len(data) < start {
		return nil, errCorruptSevenZip
	}
	off, size := binary.LittleEndian.Uint64(data[12:]), binary.LittleEndian.Uint64(data[20:])
	rest := uint64(len(data) - start)
	if off > rest || size > rest-off {
		return nil, errNoSevenZipHeader
	}
	return data[start+off : start+off+size], nil
}

// readSevenZipHeader parses the header of the archive in data. It returns errEncrypted if the header, with the file
// names, is encrypted.
func readSevenZipHeader(data []byte) (h sevenZipHeader, err error) {
	head, err := findSevenZipHeader(data)
	if err != nil || len(head) == 0 { // an empty archive has no header
		h.empty = err == nil && skipTrailer(bytes.NewReader(data[32:])) == io.EOF
		return h, err
	}
	if head[0] == 0x17 {
		if head, err = unpackSevenZipHeader(data, head[1:]); err != nil {
			return h, err
		}
	}
	p := &sevenZipParser{rest: head}
	if p.readByte() != 0x01 {
		return h, errCorruptSevenZip
	}
	id := p.readByte()
	if id == 0x02 { // archive properties, which 7-Zip never writes, would hide the rest from this check
		return h, errCorruptSevenZip
	}
	if id == 0x04 {
		_, h.folders = p.readStreamsInfo()
		id = p.readByte()
	}
	if id == 0x05 {
		h.files = p.readCount()
	}
	return h, p.err()
}

// unpackSevenZipHeader decompresses an encoded header, which most archives have.
func unpackSevenZipHeader(data, info []byte) ([]byte, error) {
	p := &sevenZipParser{rest: info}
	off, folders := p.readStreamsInfo()
	if p.invalid || len(folders) != 1 || off > uint64(len(data)-32) {
		return nil, errCorruptSevenZip
	}
	f := folders[0]
	if f.encrypted {
		return nil, errEncrypted
	}
	if f.size > maxSevenZipHeaderSize || f.dictSize > maxDictionary {
		return nil, errDictionaryTooLarge
	}
	if len(f.coders) != 1 || f.coders[0].id != sevenZipLZMA || len(f.coders[0].props) != 5 {
		return nil, unreadableError("its file list uses an unsupported compression method")
	}
	head := binary.LittleEndian.AppendUint64(bytes.Clone(f.coders[0].props), f.size)
	r, err := lzma.NewReader(io.MultiReader(bytes.NewReader(head), bytes.NewReader(data[32+off:])))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, int64(f.size)))
}

// sevenZipParser parses a 7z header. It sets invalid if it reads past the end or finds an invalid value.
type sevenZipParser struct {
	rest    []byte
	invalid bool
}

func (p *sevenZipParser) err() error {
	if p.invalid {
		return errCorruptSevenZip
	}
	return nil
}

func (p *sevenZipParser) readBytes(n int) []byte {
	if p.invalid || n > len(p.rest) {
		p.invalid = true
		return nil
	}
	out := p.rest[:n]
	p.rest = p.rest[n:]
	return out
}

func (p *sevenZipParser) readByte() byte {
	if b := p.readBytes(1); b != nil {
		return b[0]
	}
	return 0
}

// readNumber reads a variable-length number of 1 to 9 bytes. The number of leading one bits in the first byte is
// the number of bytes that follow.
func (p *sevenZipParser) readNumber() (out uint64) {
	first := p.readByte()
	extra := bits.LeadingZeros8(^first)
	for i, b := range p.readBytes(extra) {
		out |= uint64(b) << (8 * i)
	}
	if extra < 7 {
		out |= uint64(first&(1<<(7-extra)-1)) << (8 * extra)
	}
	return out
}

// readCount reads a number that must not exceed maxSevenZipCount.
func (p *sevenZipParser) readCount() int {
	n := p.readNumber()
	if n > maxSevenZipCount {
		p.invalid = true
		return 0
	}
	return int(n)
}

// skipDigests skips the checksums of n streams.
func (p *sevenZipParser) skipDigests(n int) {
	if p.readByte() == 0 {
		defined := 0
		for _, b := range p.readBytes((n + 7) / 8) {
			defined += bits.OnesCount8(b)
		}
		n = defined
	}
	p.readBytes(4 * n)
}

// readStreamsInfo parses a StreamsInfo structure, and returns the offset of the compressed data and the folders.
func (p *sevenZipParser) readStreamsInfo() (off uint64, folders []sevenZipFolder) {
	id := p.readByte()
	if id == 0x06 {
		off = p.readPackInfo()
		id = p.readByte()
	}
	if id == 0x07 {
		folders = p.readFolders()
		id = p.readByte()
	}
	if id == 0x08 {
		p.skipSubStreamsInfo(len(folders))
		id = p.readByte()
	}
	p.invalid = p.invalid || id != 0
	return off, folders
}

func (p *sevenZipParser) readPackInfo() (off uint64) {
	off = p.readNumber()
	n := p.readCount()
	id := p.readByte()
	if id == 0x09 {
		for range n {
			p.readNumber()
		}
		id = p.readByte()
	}
	if id == 0x0A {
		p.skipDigests(n)
		id = p.readByte()
	}
	p.invalid = p.invalid || id != 0
	return off
}

func (p *sevenZipParser) readFolders() (out []sevenZipFolder) {
	p.invalid = p.invalid || p.readByte() != 0x0B
	n := p.readCount()
	p.invalid = p.invalid || p.readByte() != 0 // external folder data is not supported
	for i := 0; i < n && !p.invalid; i++ {
		out = append(out, p.readFolder())
	}
	p.invalid = p.invalid || p.readByte() != 0x0C
	for i := range out {
		f := &out[i]
		for _, c := range f.coders {
			for range c.out {
				f.sizes = append(f.sizes, p.readNumber())
				f.size = max(f.size, f.sizes[len(f.sizes)-1])
			}
		}
	}
	id := p.readByte()
	if id == 0x0A {
		p.skipDigests(n)
		id = p.readByte()
	}
	p.invalid = p.invalid || id != 0
	return out
}

// readFolder parses the coders of one folder.
func (p *sevenZipParser) readFolder() (f sevenZipFolder) {
	const maxCoders = 32 // limit on coders and their streams, as in 7-Zip
	numIn, numOut := 0, 0
	n := p.readCount()
	p.invalid = p.invalid || n == 0 || n > maxCoders
	for i := 0; i < n && !p.invalid; i++ {
		flags := p.readByte()
		c := sevenZipCoder{id: string(p.readBytes(int(flags & 0xF))), in: 1, out: 1}
		if flags&0x10 != 0 {
			c.in, c.out = p.readCount(), p.readCount()
		}
		if flags&0x20 != 0 {
			c.props = p.readBytes(p.readCount())
		}
		numIn, numOut = numIn+c.in, numOut+c.out
		p.invalid = p.invalid || numIn > maxCoders || numOut > maxCoders
		f.addCoder(c)
	}
	for i := 0; i < numOut-1 && !p.invalid; i++ {
		p.readNumber()
		p.readNumber()
	}
	f.packedStreams = numIn - (numOut - 1)
	p.invalid = p.invalid || f.packedStreams < 1
	for i := 0; f.packedStreams > 1 && i < f.packedStreams && !p.invalid; i++ {
		p.readNumber()
	}
	return f
}

// addCoder adds c to the folder, and records its encryption, dictionary size or unsupported method.
func (f *sevenZipFolder) addCoder(c sevenZipCoder) {
	f.coders = append(f.coders, c)
	switch {
	case c.id == sevenZipAES:
		f.encrypted = true
	case c.id == sevenZipLZMA && len(c.props) == 5:
		f.dictSize = max(f.dictSize, uint64(binary.LittleEndian.Uint32(c.props[1:])))
	case c.id == sevenZipLZMA2 && len(c.props) == 1 && c.props[0] <= 40:
		f.dictSize = max(f.dictSize, uint64(2|c.props[0]&1)<<(c.props[0]/2+11))
	case c.id == "\x03\x04\x01" && len(c.props) == 5: // PPMd, whose properties hold the model size
		f.dictSize = max(f.dictSize, uint64(binary.LittleEndian.Uint32(c.props[1:])))
	case !isSupportedSevenZipMethod(c.id):
		f.unknownMethod = fmt.Sprintf("%X", c.id)
	}
}

// isSupportedSevenZipMethod reports whether the sevenzip library can decode the method with this ID.
func isSupportedSevenZipMethod(id string) bool {
	switch id {
	case "\x00", "\x03", "\x0A", sevenZipLZMA, sevenZipLZMA2, "\x03\x04\x01",
		"\x03\x03\x01\x03", "\x03\x03\x01\x1B", "\x03\x03\x02\x05", "\x03\x03\x05\x01", "\x03\x03\x08\x05",
		"\x04\x01\x08", "\x04\x02\x02", "\x04\xF7\x11\x01", "\x04\xF7\x11\x02", "\x04\xF7\x11\x04":
		return true
	}
	return false
}

// skipSubStreamsInfo skips the number, sizes and checksums of the files in each folder.
func (p *sevenZipParser) skipSubStreamsInfo(folders int) {
	id, files, sizes := p.readByte(), folders, 0
	if id == 0x0D {
		files = 0
		for i := 0; i < folders && !p.invalid; i++ {
			n := p.readCount()
			files += n
			sizes += max(n-1, 0)
		}
		id = p.readByte()
	}
	if p.invalid = p.invalid || files > maxSevenZipCount; p.invalid {
		return
	}
	if id == 0x09 {
		for range sizes {
			p.readNumber()
		}
		id = p.readByte()
	}
	if id == 0x0A {
		p.skipDigests(files)
		id = p.readByte()
	}
	p.invalid = p.invalid || id != 0
}
