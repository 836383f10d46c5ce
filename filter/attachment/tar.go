package attachment

import (
	"archive/tar"
	"io"
	"strconv"
	"strings"
)

// isTar reports whether a file begins with the header of a tar archive. Old ones have no mark there,
// but all have a checksum: the sum of all bytes, as if itself were spaces.
func isTar(f *file) bool {
	const header, sum = 512, 148
	if len(f.head) < header {
		return false
	}
	told, err := strconv.ParseInt(strings.Trim(string(f.head[sum:sum+8]), " \x00"), 8, 64)
	if err != nil {
		return false
	}
	is := int64(8 * ' ')
	for i, b := range f.head[:header] {
		if i < sum || i >= sum+8 {
			is += int64(b)
		}
	}
	return is == told
}

// tar looks into a tar archive.
func (l *Look) tar(f *file) error {
	a := &archive{l: l, f: f}
	r := tar.NewReader(f.r)
	for {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err == io.ErrUnexpectedEOF {
			return errCut
		}
		if err != nil {
			return err
		}
		switch h.Typeflag { // of any other type, also one that nobody knows, it is unpacked as a plain file
		case tar.TypeLink, tar.TypeSymlink, tar.TypeChar, tar.TypeBlock, tar.TypeDir, tar.TypeFifo, tar.TypeXGlobalHeader:
			continue
		}
		if err := a.member(plainName([]byte(h.Name)), h.Size, r); err != nil {
			return err
		}
	}
}
