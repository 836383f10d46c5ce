package attachment

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"io"
	"strings"
)

// maxTrailerSize limits the bytes that are ignored after the end of an archive.
const maxTrailerSize = 1 << 20

const errTrailingData = unreadableError("unknown data follows its end")

// skipTrailer reads what follows the end of an archive. Mail software appends line breaks and footers, and tape
// formats append zeros. Archivers ignore these, so skipTrailer returns io.EOF. Anything else is an error, because it
// may be a second archive.
func skipTrailer(r io.Reader) error {
	trailer, err := io.ReadAll(io.LimitReader(r, maxTrailerSize+1))
	switch {
	case err != nil:
		return err
	case len(trailer) > maxTrailerSize || !isText(bytes.ReplaceAll(trailer, []byte{0}, nil)):
		return errTrailingData
	}
	return io.EOF
}

// gzipReader decompresses all members of a gzip file (RFC 1952, section 2.2), and skips a trailer.
type gzipReader struct {
	src *bufio.Reader
	z   *gzip.Reader
	err error // returned after the last member
}

func newGzipReader(r io.Reader) (*gzipReader, error) {
	src := bufio.NewReader(r)
	z, err := gzip.NewReader(src)
	return &gzipReader{src: src, z: z}, err
}

func (g *gzipReader) Read(b []byte) (n int, err error) {
	for n == 0 && len(b) > 0 && g.err == nil {
		g.z.Multistream(false)
		if n, g.err = g.z.Read(b); g.err == io.EOF {
			g.err = g.nextMember()
		}
	}
	return n, g.err
}

// nextMember starts the next member, or returns io.EOF if there is none.
func (g *gzipReader) nextMember() error {
	magic, err := g.src.Peek(len(gzipMagic))
	switch {
	case err != nil && err != io.EOF:
		return err
	case string(magic) == gzipMagic:
		return g.z.Reset(g.src)
	}
	return skipTrailer(g.src)
}

// bzip2Reader decompresses all streams of a bzip2 file, and skips a trailer.
type bzip2Reader struct {
	src *bufio.Reader
	z   io.Reader
	err error
}

// errBzip2Trailer is the library's error if the two bytes after a complete stream do not start another.
const errBzip2Trailer = bzip2.StructuralError("bad magic value in continuation file")

func newBzip2Reader(r io.Reader) *bzip2Reader {
	// The library reports a one-byte trailer as truncation, so append padding.
	src := bufio.NewReader(io.MultiReader(r, strings.NewReader("\x00\x00")))
	return &bzip2Reader{src: src, z: bzip2.NewReader(src)}
}

func (r *bzip2Reader) Read(b []byte) (n int, err error) {
	if r.err == nil {
		if n, r.err = r.z.Read(b); r.err == errBzip2Trailer {
			r.err = skipTrailer(r.src)
		}
	}
	return n, r.err
}
