package attachment

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"strings"
)

const arMagic = "!<arch>\n"

// inspectAr inspects an ar archive, the format of static libraries and Debian packages
// (man.freebsd.org/cgi/man.cgi?query=ar&sektion=5).
func (ins *Inspector) inspectAr(f *file) error {
	a := &archive{ins: ins, f: f}
	if err := ins.discard(io.LimitReader(f.r, int64(len(arMagic)))); err != nil {
		return err
	}
	for {
		head := make([]byte, 60)
		n, err := io.ReadFull(f.r, head)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		if string(head[58:]) != "`\n" {
			if err := skipTrailer(io.MultiReader(bytes.NewReader(head[:n]), f.r)); err != io.EOF {
				return err
			}
			return nil
		}
		size, err := strconv.ParseInt(strings.TrimSpace(string(head[48:58])), 10, 64)
		if err != nil || size < 0 {
			return errors.New("corrupt ar header")
		}
		content := &exactReader{f.r, size}
		name := strings.TrimSuffix(strings.TrimSpace(string(head[:16])), "/")
		if nameLen, ok := strings.CutPrefix(name, "#1/"); ok { // BSD long name, stored before the content
			n, _ := strconv.Atoi(nameLen)
			raw, err := io.ReadAll(io.LimitReader(content, int64(min(max(n, 0), headSize))))
			if err != nil {
				return err
			}
			name = strings.TrimRight(string(raw), "\x00")
		}
		if err := a.inspectMember(decodeFileName([]byte(name)), content.remaining, content); err != nil {
			return err
		}
		if err := ins.discard(io.LimitReader(f.r, content.remaining+size%2)); err != nil {
			return err
		}
	}
}
