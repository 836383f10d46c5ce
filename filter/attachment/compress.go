package attachment

import (
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"encoding/binary"
	"io"
)

// inspectGzip unpacks the file in one.
func (ins *Inspector) inspectGzip(f *file) error {
	src := &offsetReader{r: f.r}
	z, err := gzip.NewReader(src)
	if err != nil {
		return err
	}
	name := unpackedName(f.name())
	if isProgramName(z.Name) { // some programs give it this one
		name = z.Name
	}
	if err := ins.inspectNested(f, name, -1, z); err != nil {
		return err
	}
	rest, err := ins.bufferRest(f, src)
	if err != nil || len(rest) < 4 {
		return asLimitError(err)
	}
	size := int64(binary.LittleEndian.Uint32(rest[len(rest)-4:]))                                // RFC 1952, section 2.3.1: without what is above 4 GiB
	if size > ins.limits.Bytes-ins.declared || repetitiveBytes(rest)*minRepetitiveRatio > size { // or else it is something that a mail program has added
		return asLimitError(ins.discard(z))
	}
	return ins.addDeclaredSize(size)
}

// inspectBzip2 unpacks the file in one.
func (ins *Inspector) inspectBzip2(f *file) error {
	src := &offsetReader{r: f.r}
	if err := ins.inspectNested(f, unpackedName(f.name()), -1, bzip2.NewReader(src)); err != nil {
		return err
	}
	rest, err := ins.bufferRest(f, src)
	if err != nil {
		return asLimitError(err)
	}
	return ins.addDeclaredSize(countShortBzip2Blocks(rest) * maxBzip2BlockOutput)
}

// inspectXZ unpacks the file in one.
func (ins *Inspector) inspectXZ(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	r, err := newXZReader(data)
	if err != nil {
		return err
	}
	if err := ins.addDeclaredSize(r.size()); err != nil {
		return err
	}
	return ins.inspectNested(f, unpackedName(f.name()), r.size(), r)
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

// offsetReader is packed content that is read as far as is needed, and then held.
type offsetReader struct {
	r io.Reader
	n int64 // up to here
}

func (r *offsetReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	r.n += int64(n)
	return n, err
}

// bufferRest holds what nobody has read up to now. It can be unpacked all the same.
func (ins *Inspector) bufferRest(f *file, src *offsetReader) ([]byte, error) {
	if m, ok := src.r.(*memReader); ok {
		rest := m.content[min(src.n, int64(len(m.content))):]
		return rest, nil // the same that is still read from m
	}
	f.r, f.size = src.r, max(f.size-src.n, 0)
	rest, err := ins.readAll(f)
	src.r = bytes.NewReader(rest)
	return rest, err
}

// minRepetitiveRatio is how much flat content of Deflate grows at least: a reference to 258 bytes takes no
// more than 32 bits there.
const minRepetitiveRatio = 64

// repetitiveBytes is about how many bytes of what Deflate has packed are the same few again and again. So
// looks what unpacks to hundreds of times its size, and hardly anything else does. Few samples tell.
func repetitiveBytes(compressed []byte) (out int64) {
	const stride, sampleSize, maxDistinct = 4 << 10, 64, 24
	for ; len(compressed) >= sampleSize; compressed = compressed[min(stride, len(compressed)):] {
		var seen [256]bool
		distinct := 0
		for _, b := range compressed[:sampleSize] {
			if !seen[b] {
				seen[b] = true
				distinct++
			}
		}
		if distinct <= maxDistinct {
			out += int64(min(stride, len(compressed)))
		}
	}
	return out
}

const (
	// maxBzip2BlockOutput is to how much a block of bzip2 unpacks: 900,000 bytes, of which 5 stand for 255.
	maxBzip2BlockOutput = 900_000 / 5 * 255

	// shortBzip2BlockSize is shorter, in bytes, than any block of what people pack.
	shortBzip2BlockSize = 1000
)

// countShortBzip2Blocks counts blocks that are too short to be anything but long runs of the same. Blocks begin
// at any bit with the same 48 of them.
func countShortBzip2Blocks(compressed []byte) (runs int64) {
	const magic = 0x314159265359
	for shift := range 8 {
		// The bytes that are the same wherever a block begins at this bit.
		var shifted [8]byte
		binary.BigEndian.PutUint64(shifted[:], magic<<(16-shift))
		pattern := shifted[1:6]
		if shift == 0 {
			pattern = shifted[:6]
		}
		last := -1
		for off := 0; ; {
			next := bytes.Index(compressed[off:], pattern)
			if next < 0 {
				break
			}
			off += next
			if last >= 0 && off-last < shortBzip2BlockSize {
				runs++
			}
			last = off
			off += len(pattern)
		}
	}
	return runs
}
