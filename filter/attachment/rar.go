package attachment

import (
	"errors"
	"io"

	"github.com/nwaples/rardecode/v2"
)

// rar looks into a RAR archive.
func (l *Look) rar(f *file) error {
	r, err := rardecode.NewReader(f.r, rardecode.MaxDictionarySize(maxDictionary), rardecode.SkipCheck)
	if err != nil {
		return rarFails(err)
	}
	a := &archive{l: l, f: f}
	for {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return rarFails(err)
		}
		switch {
		case h.IsDir:
			continue
		case h.Encrypted:
			err = a.shut(h.Name, errEncrypted)
		default:
			err = a.member(h.Name, h.UnPackedSize, rarContent{r})
			if err == nil && h.Solid { // else the library steps over what is packed
				err = onlyLimit(l.skip(rarContent{r}))
			}
		}
		if err != nil {
			return err
		}
	}
}

// rarContent is a file in a RAR archive, with errors that are understood here.
type rarContent struct{ r io.Reader }

func (c rarContent) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	if err != nil && err != io.EOF {
		err = rarFails(err)
	}
	return n, err
}

// rarFails says what an error of the library means.
func rarFails(err error) error {
	is := func(these ...error) bool {
		for _, e := range these {
			if errors.Is(err, e) {
				return true
			}
		}
		return false
	}
	switch {
	case is(rardecode.ErrArchiveEncrypted, rardecode.ErrArchivedFileEncrypted):
		return errEncrypted
	case is(rardecode.ErrDictionaryTooLarge):
		return errDictionary
	case is(rardecode.ErrUnsupportedDecoder, rardecode.ErrUnknownDecoder, rardecode.ErrMultipleDecoders, rardecode.ErrUnknownVersion):
		return closed("this RAR version is not supported")
	case is(rardecode.ErrMultiVolume, rardecode.ErrInvalidFileBlock, rardecode.ErrBadVolumeNumber):
		return closed("it is part of a multi-volume RAR archive")
	case is(io.ErrUnexpectedEOF):
		return errCut
	}
	return err
}
