package attachment

import (
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"encoding/binary"
	"io"
)

// gzip unpacks the file in one.
func (l *Look) gzip(f *file) error {
	src := &source{r: f.r}
	z, err := gzip.NewReader(src)
	if err != nil {
		return err
	}
	name := unpackedName(f.name())
	if namesProgram(z.Name) { // some programs give it this one
		name = z.Name
	}
	if err := l.inner(f, name, -1, z); err != nil {
		return err
	}
	rest, err := l.hold(f, src)
	if err != nil || len(rest) < 4 {
		return onlyLimit(err)
	}
	size := int64(binary.LittleEndian.Uint32(rest[len(rest)-4:]))      // RFC 1952, section 2.3.1: without what is above 4 GiB
	if size > l.limits.Bytes-l.stated || flat(rest)*leastFlat > size { // or else it is something that a mail program has added
		return onlyLimit(l.skip(z))
	}
	return l.says(size)
}

// bzip2 unpacks the file in one.
func (l *Look) bzip2(f *file) error {
	src := &source{r: f.r}
	if err := l.inner(f, unpackedName(f.name()), -1, bzip2.NewReader(src)); err != nil {
		return err
	}
	rest, err := l.hold(f, src)
	if err != nil {
		return onlyLimit(err)
	}
	return l.says(bzip2Runs(rest) * mostOfBlock)
}

// xz unpacks the file in one.
func (l *Look) xz(f *file) error {
	data, err := l.all(f)
	if err != nil {
		return err
	}
	r, err := newXZ(data)
	if err != nil {
		return err
	}
	if err := l.says(r.size()); err != nil {
		return err
	}
	return l.inner(f, unpackedName(f.name()), r.size(), r)
}

// unpackedName is what a program calls the file in a packed one.
func unpackedName(name string) string {
	rest, ext := cutExt(name)
	switch ext {
	case "gz", "bz2", "xz", "lzma", "z", "bz", "gzip", "bzip2":
		return rest
	case "tgz", "tbz", "tbz2", "txz", "taz", "tlz":
		return rest + ".tar"
	case "svgz":
		return rest + ".svg"
	}
	return name
}

// source is packed content that is read as far as is needed, and then held.
type source struct {
	r io.Reader
	n int64 // up to here
}

func (s *source) Read(b []byte) (int, error) {
	n, err := s.r.Read(b)
	s.n += int64(n)
	return n, err
}

// hold holds what nobody has read up to now. It can be unpacked all the same.
func (l *Look) hold(f *file, s *source) ([]byte, error) {
	if m, is := s.r.(*memory); is {
		rest := m.content[min(s.n, int64(len(m.content))):]
		return rest, nil // the same that is still read from m
	}
	f.r, f.size = s.r, max(f.size-s.n, 0)
	rest, err := l.all(f)
	s.r = bytes.NewReader(rest)
	return rest, err
}

// leastFlat is how much flat content of Deflate grows at least: a reference to 258 bytes takes no
// more than 32 bits there.
const leastFlat = 64

// flat is about how many bytes of what Deflate has packed are the same few again and again. So
// looks what unpacks to hundreds of times its size, and hardly anything else does. Few samples tell.
func flat(packed []byte) (out int64) {
	const every, sample, few = 4 << 10, 64, 24
	for ; len(packed) >= sample; packed = packed[min(every, len(packed)):] {
		var seen [256]bool
		different := 0
		for _, b := range packed[:sample] {
			if !seen[b] {
				seen[b] = true
				different++
			}
		}
		if different <= few {
			out += int64(min(every, len(packed)))
		}
	}
	return out
}

const (
	// mostOfBlock is to how much a block of bzip2 unpacks: 900,000 bytes, of which 5 stand for 255.
	mostOfBlock = 900_000 / 5 * 255

	// shortBlock is shorter, in bytes, than any block of what people pack.
	shortBlock = 1000
)

// bzip2Runs counts blocks that are too short to be anything but long runs of the same. Blocks begin
// at any bit with the same 48 of them.
func bzip2Runs(packed []byte) (runs int64) {
	const magic = 0x314159265359
	for shift := range 8 {
		// The bytes that are the same wherever a block begins at this bit.
		var inner [8]byte
		binary.BigEndian.PutUint64(inner[:], magic<<(16-shift))
		whole := inner[1:6]
		if shift == 0 {
			whole = inner[:6]
		}
		last := -1
		for at := 0; ; {
			next := bytes.Index(packed[at:], whole)
			if next < 0 {
				break
			}
			at += next
			if last >= 0 && at-last < shortBlock {
				runs++
			}
			last = at
			at += len(whole)
		}
	}
	return runs
}
