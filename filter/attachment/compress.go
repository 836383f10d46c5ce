package attachment

import (
	"bytes"
	"encoding/binary"
	"io"
)

const gzipMagic = "\x1F\x8B"

// maxDeflateRatio is the most that Deflate data can expand.
const maxDeflateRatio = 1032

// inspectGzip inspects the content of a gzip file.
func (ins *Inspector) inspectGzip(f *file) error {
	src := &offsetReader{r: f.r}
	z, err := newGzipReader(src)
	if err != nil {
		return err
	}
	name := unpackedName(f.name())
	if overridesName(z.z.Name, name) { // some archivers extract under the name in the header
		name = z.z.Name
	}
	if err := ins.inspectNested(f, name, -1, z); err != nil {
		return err
	}
	rest, err := ins.bufferRest(f, src)
	if err != nil || len(rest) < 4 {
		return asLimitError(err)
	}
	size := int64(binary.LittleEndian.Uint32(rest[len(rest)-4:])) // size modulo 4 GiB (RFC 1952, section 2.3.1)
	// An implausible size may be forged, or be text appended by a mail client. Decompress to measure the real size.
	if size > min(ins.limits.Bytes-ins.declared, (src.n+int64(len(rest)))*maxDeflateRatio) || repetitiveBytes(rest)*minRepetitiveRatio > size {
		return asLimitError(ins.discard(z))
	}
	return ins.addDeclaredSize(size)
}

// isBzip2 reports whether f starts with the bzip2 signature, which includes the block size.
func isBzip2(f *file) bool {
	return hasMagic("BZh")(f) && len(f.head) > 3 && f.head[3] >= '1' && f.head[3] <= '9' && (!isText(f.head) || hasMagic(string(f.head[:4])+"1AY&SY")(f))
}

// inspectBzip2 inspects the content of a bzip2 file.
func (ins *Inspector) inspectBzip2(f *file) error {
	src := &offsetReader{r: f.r}
	if err := ins.inspectNested(f, unpackedName(f.name()), -1, newBzip2Reader(src)); err != nil {
		return err
	}
	rest, err := ins.bufferRest(f, src)
	if err != nil {
		return asLimitError(err)
	}
	return ins.addDeclaredSize(countShortBzip2Blocks(rest) * maxBzip2BlockOutput)
}

// inspectXZ inspects the content of an xz file.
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

// unpackedName returns the name that an archiver gives a compressed file when it decompresses it.
func unpackedName(name string) string {
	rest, ext := cutExt(name)
	switch ext {
	case "gz", "bz2", "xz", "lzma", "z", "bz", "gzip", "bzip2", "zst", "zstd":
		return rest
	case "tgz", "tbz", "tbz2", "txz", "taz", "tlz", "tzst":
		return rest + ".tar"
	case "svgz":
		return rest + ".svg"
	}
	return name
}

// offsetReader counts the compressed bytes read from r, so that bufferRest can find the remainder.
type offsetReader struct {
	r io.Reader
	n int64 // bytes read so far
}

func (r *offsetReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	r.n += int64(n)
	return n, err
}

// bufferRest buffers and returns the unread part of src. A decompressor can continue to read from src afterward.
func (ins *Inspector) bufferRest(f *file, src *offsetReader) ([]byte, error) {
	if m, ok := src.r.(*memReader); ok {
		rest := m.content[min(src.n, int64(len(m.content))):]
		return rest, nil // no copy is needed; src keeps reading from m
	}
	f.r, f.size = src.r, max(f.size-src.n, 0)
	rest, err := ins.readAll(f)
	src.r = bytes.NewReader(rest)
	return rest, err
}

// minRepetitiveRatio is the minimum expansion ratio of repetitive Deflate data, in which a 258-byte match takes at
// most 32 bits.
const minRepetitiveRatio = 64

// repetitiveBytes estimates, from a few samples, how many bytes of a Deflate stream consist of only a few distinct
// values. Such regions are typical of data that expands several hundred times, and rare otherwise.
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
	// maxBzip2BlockOutput is the maximum decompressed size of a bzip2 block. A block holds 900,000 run-length
	// encoded bytes, and 5 of these can encode 255.
	maxBzip2BlockOutput = 900_000 / 5 * 255

	// shortBzip2BlockSize is a compressed size in bytes below that of any full block of ordinary data.
	shortBzip2BlockSize = 1000
)

// countShortBzip2Blocks counts the blocks that are so short that they can only encode long runs. Each block starts
// with the same 48-bit magic number, at any bit offset.
func countShortBzip2Blocks(compressed []byte) (runs int64) {
	const magic = 0x314159265359
	for shift := range 8 {
		// Search for the whole bytes that the magic number covers at this bit offset.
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
