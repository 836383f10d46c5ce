package attachment

import (
	"archive/tar"
	"io"
	"strconv"
	"strings"
)

// isTar reports whether f starts with a tar header. Old archives have no magic number, so it verifies the checksum:
// the sum of all header bytes, with the checksum field counted as spaces.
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

// inspectTar inspects the files in a tar archive.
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
		switch h.Typeflag { // archivers extract all other types, even unknown ones, as regular files
		case tar.TypeLink, tar.TypeSymlink, tar.TypeChar, tar.TypeBlock, tar.TypeDir, tar.TypeFifo, tar.TypeXGlobalHeader:
			continue
		}
		if err := a.inspectMember(decodeFileName([]byte(h.Name)), h.Size, r); err != nil {
			return err
		}
	}
}
