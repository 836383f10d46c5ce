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

// This file reads the header of a 7z archive as far as it tells what unpacking will cost. The
// library believes each number in it, and tries passwords as long as the archive says. The format
// is told in DOC/7zFormat.txt of the LZMA SDK (7-zip.org/sdk.html), methods in DOC/Methods.txt.

// sevenFolder is a row of files that are packed together.
type sevenFolder struct {
	encrypted  bool
	method     string // that is not known here
	dictionary uint64
	size       uint64   // unpacked
	sizes      []uint64 // after each step of unpacking
	coders     []sevenCoder
	packed     int // streams that it is unpacked from
}

// sevenCoder is one step of unpacking.
type sevenCoder struct {
	id      string
	props   []byte
	in, out int
}

// sevenHeader is what is known of an archive before it is opened.
type sevenHeader struct {
	folders []sevenFolder
	files   int
}

const (
	sevenAES   = "\x06\xF1\x07\x01"
	sevenLZMA  = "\x03\x01\x01"
	sevenLZMA2 = "\x21"

	maxSevenHeader = 8 << 20 // unpacked
	maxSevenCount  = 100_000 // of anything
)

var errSeven = errors.New("corrupt 7z header")

// sevenStart is where the header stands, behind 32 bytes that say so.
func sevenStart(data []byte) ([]byte, error) {
	const start = 32
	if len(data) < start {
		return nil, errSeven
	}
	at, size := binary.LittleEndian.Uint64(data[12:]), binary.LittleEndian.Uint64(data[20:])
	rest := uint64(len(data) - start)
	if at > rest || size > rest-at {
		return nil, errSeven
	}
	return data[start+at : start+at+size], nil
}

// readSevenHeader reads the header of a whole archive. errEncrypted: even names are.
func readSevenHeader(data []byte) (h sevenHeader, err error) {
	head, err := sevenStart(data)
	if err != nil || len(head) == 0 { // no files
		return h, err
	}
	if head[0] == 0x17 {
		if head, err = unpackSevenHeader(data, head[1:]); err != nil {
			return h, err
		}
	}
	s := &seven{rest: head}
	if s.byte() != 0x01 {
		return h, errSeven
	}
	id := s.byte()
	if id == 0x04 {
		_, h.folders = s.streams()
		id = s.byte()
	}
	if id == 0x05 {
		h.files = s.count()
	}
	return h, s.err()
}

// unpackSevenHeader unpacks a header that is packed itself, which is usual.
func unpackSevenHeader(data, info []byte) ([]byte, error) {
	s := &seven{rest: info}
	at, folders := s.streams()
	if s.bad || len(folders) != 1 || at > uint64(len(data)-32) {
		return nil, errSeven
	}
	f := folders[0]
	if f.encrypted {
		return nil, errEncrypted
	}
	if f.size > maxSevenHeader || f.dictionary > maxDictionary {
		return nil, errDictionary
	}
	if len(f.coders) != 1 || f.coders[0].id != sevenLZMA || len(f.coders[0].props) != 5 {
		return nil, closed("its file list uses an unsupported compression method")
	}
	head := binary.LittleEndian.AppendUint64(bytes.Clone(f.coders[0].props), f.size)
	r, err := lzma.NewReader(io.MultiReader(bytes.NewReader(head), bytes.NewReader(data[32+at:])))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, int64(f.size)))
}

// seven reads a header. What is behind its end, or cannot be, makes it bad.
type seven struct {
	rest []byte
	bad  bool
}

func (s *seven) err() error {
	if s.bad {
		return errSeven
	}
	return nil
}

func (s *seven) take(n int) []byte {
	if s.bad || n > len(s.rest) {
		s.bad = true
		return nil
	}
	out := s.rest[:n]
	s.rest = s.rest[n:]
	return out
}

func (s *seven) byte() byte {
	if b := s.take(1); b != nil {
		return b[0]
	}
	return 0
}

// number reads one of 1 to 9 bytes: as many bits as the first begins with tell how many follow it.
func (s *seven) number() (out uint64) {
	first := s.byte()
	more := bits.LeadingZeros8(^first)
	for i, b := range s.take(more) {
		out |= uint64(b) << (8 * i)
	}
	if more < 7 {
		out |= uint64(first&(1<<(7-more)-1)) << (8 * more)
	}
	return out
}

// count reads how many of something there are.
func (s *seven) count() int {
	n := s.number()
	if n > maxSevenCount {
		s.bad = true
		return 0
	}
	return int(n)
}

// digests skips checksums.
func (s *seven) digests(n int) {
	if s.byte() == 0 {
		some := 0
		for _, b := range s.take((n + 7) / 8) {
			some += bits.OnesCount8(b)
		}
		n = some
	}
	s.take(4 * n)
}

// streams reads what is packed, from where on, and how.
func (s *seven) streams() (at uint64, folders []sevenFolder) {
	id := s.byte()
	if id == 0x06 {
		at = s.packs()
		id = s.byte()
	}
	if id == 0x07 {
		folders = s.folders()
		id = s.byte()
	}
	if id == 0x08 {
		s.parts(len(folders))
		id = s.byte()
	}
	s.bad = s.bad || id != 0
	return at, folders
}

func (s *seven) packs() (at uint64) {
	at = s.number()
	n := s.count()
	id := s.byte()
	if id == 0x09 {
		for range n {
			s.number()
		}
		id = s.byte()
	}
	if id == 0x0A {
		s.digests(n)
		id = s.byte()
	}
	s.bad = s.bad || id != 0
	return at
}

func (s *seven) folders() (out []sevenFolder) {
	s.bad = s.bad || s.byte() != 0x0B
	n := s.count()
	s.bad = s.bad || s.byte() != 0 // elsewhere
	for i := 0; i < n && !s.bad; i++ {
		out = append(out, s.folder())
	}
	s.bad = s.bad || s.byte() != 0x0C
	for i := range out {
		f := &out[i]
		for _, c := range f.coders {
			for range c.out {
				f.sizes = append(f.sizes, s.number())
				f.size = max(f.size, f.sizes[len(f.sizes)-1])
			}
		}
	}
	id := s.byte()
	if id == 0x0A {
		s.digests(n)
		id = s.byte()
	}
	s.bad = s.bad || id != 0
	return out
}

// folder reads how one is unpacked.
func (s *seven) folder() (f sevenFolder) {
	const most = 32 // steps, and what goes into them; 7-Zip reads no more either
	in, out := 0, 0
	n := s.count()
	s.bad = s.bad || n == 0 || n > most
	for i := 0; i < n && !s.bad; i++ {
		flags := s.byte()
		c := sevenCoder{id: string(s.take(int(flags & 0xF))), in: 1, out: 1}
		if flags&0x10 != 0 {
			c.in, c.out = s.count(), s.count()
		}
		if flags&0x20 != 0 {
			c.props = s.take(s.count())
		}
		in, out = in+c.in, out+c.out
		s.bad = s.bad || in > most || out > most
		f.add(c)
	}
	for i := 0; i < out-1 && !s.bad; i++ {
		s.number()
		s.number()
	}
	f.packed = in - (out - 1)
	s.bad = s.bad || f.packed < 1
	for i := 0; f.packed > 1 && i < f.packed && !s.bad; i++ {
		s.number()
	}
	return f
}

// add notes what a step means for the folder.
func (f *sevenFolder) add(c sevenCoder) {
	f.coders = append(f.coders, c)
	switch {
	case c.id == sevenAES:
		f.encrypted = true
	case c.id == sevenLZMA && len(c.props) == 5:
		f.dictionary = max(f.dictionary, uint64(binary.LittleEndian.Uint32(c.props[1:])))
	case c.id == sevenLZMA2 && len(c.props) == 1 && c.props[0] <= 40:
		f.dictionary = max(f.dictionary, uint64(2|c.props[0]&1)<<(c.props[0]/2+11))
	case c.id == "\x03\x04\x01" && len(c.props) == 5: // PPMd: the size of its model
		f.dictionary = max(f.dictionary, uint64(binary.LittleEndian.Uint32(c.props[1:])))
	case !sevenKnown(c.id):
		f.method = fmt.Sprintf("%X", c.id)
	}
}

// sevenKnown reports whether the library unpacks a method.
func sevenKnown(id string) bool {
	switch id {
	case "\x00", "\x03", "\x0A", sevenLZMA, sevenLZMA2, "\x03\x04\x01",
		"\x03\x03\x01\x03", "\x03\x03\x01\x1B", "\x03\x03\x02\x05", "\x03\x03\x05\x01", "\x03\x03\x08\x05",
		"\x04\x01\x08", "\x04\x02\x02", "\x04\xF7\x11\x01", "\x04\xF7\x11\x02", "\x04\xF7\x11\x04":
		return true
	}
	return false
}

// parts reads how many files each folder has, and how long they are.
func (s *seven) parts(folders int) {
	id, files, sizes := s.byte(), folders, 0
	if id == 0x0D {
		files = 0
		for i := 0; i < folders && !s.bad; i++ {
			n := s.count()
			files += n
			sizes += max(n-1, 0)
		}
		id = s.byte()
	}
	if s.bad = s.bad || files > maxSevenCount; s.bad {
		return
	}
	if id == 0x09 {
		for range sizes {
			s.number()
		}
		id = s.byte()
	}
	if id == 0x0A {
		s.digests(files)
		id = s.byte()
	}
	s.bad = s.bad || id != 0
}
