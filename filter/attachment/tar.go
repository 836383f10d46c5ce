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
	const headerSize, sumOffset = 512, 148
	if len(f.head) < headerSize {
		return false
	}
	stored, err := strconv.ParseInt(strings.Trim(string(f.head[sumOffset:sumOffset+8]), " \x00"), 8, 64)
	if err != nil {
		return false
	}
	computed := int64(8 * ' ')
	for i, b := range f.head[:headerSize] {
		if i < sumOffset || i >= sumOffset+8 {
			computed += int64(b)
		}
	}
	return computed == stored
}

// inspectTar looks into a tar archive.
func (ins *Inspector) inspectTar(f *file) error {
	a := &archive{ins: ins, f: f}
	r := tar.NewReader(f.r)
	for {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err == io.ErrUnexpectedEOF {
			return errTruncated
		}
		if err != nil {
			return err
		}
		switch h.Typeflag { // of any other type, also one that nobody knows, it is unpacked as a plain file
		case tar.TypeLink, tar.TypeSymlink, tar.TypeChar, tar.TypeBlock, tar.TypeDir, tar.TypeFifo, tar.TypeXGlobalHeader:
			continue
		}
		if err := a.inspectMember(decodeFileName([]byte(h.Name)), h.Size, r); err != nil {
			return err
		}
	}
}
