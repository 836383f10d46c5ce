package attachment

import (
	"errors"
	"io"

	"github.com/nwaples/rardecode/v2"
)

// inspectRAR inspects the files in a RAR archive.
func (ins *Inspector) inspectRAR(f *file) error {
	r, err := rardecode.NewReader(f.r, rardecode.MaxDictionarySize(maxDictionary), rardecode.SkipCheck)
	if err != nil {
		return mapRARError(err)
	}
	a := &archive{ins: ins, f: f}
	for {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return mapRARError(err)
		}
		switch {
		case h.IsDir:
			continue
		case h.Encrypted:
			err = a.reportUnreadable(h.Name, errEncrypted)
		default:
			err = a.inspectMember(h.Name, h.UnPackedSize, rarMemberReader{r})
			if err == nil && h.Solid { // the library skips other members without decompressing them
				err = asLimitError(ins.discard(rarMemberReader{r}))
			}
		}
		if err != nil {
			return err
		}
	}
}

// rarMemberReader reads a member of a RAR archive and translates errors with mapRARError.
type rarMemberReader struct{ r io.Reader }

func (m rarMemberReader) Read(b []byte) (int, error) {
	n, err := m.r.Read(b)
	if err != nil && err != io.EOF {
		err = mapRARError(err)
	}
	return n, err
}

// mapRARError translates an error from rardecode into one of this package's errors.
func mapRARError(err error) error {
	isAny := func(targets ...error) bool {
		for _, e := range targets {
			if errors.Is(err, e) {
				return true
			}
		}
		return false
	}
	switch {
	case isAny(rardecode.ErrArchiveEncrypted, rardecode.ErrArchivedFileEncrypted):
		return errEncrypted
	case isAny(rardecode.ErrDictionaryTooLarge):
		return errDictionaryTooLarge
	case isAny(rardecode.ErrUnsupportedDecoder, rardecode.ErrUnknownDecoder, rardecode.ErrMultipleDecoders, rardecode.ErrUnknownVersion):
		return unreadableError("this RAR version is not supported")
	case isAny(rardecode.ErrMultiVolume, rardecode.ErrInvalidFileBlock, rardecode.ErrBadVolumeNumber):
		return unreadableError("it is part of a multi-volume RAR archive")
	case isAny(io.ErrUnexpectedEOF):
		return errTruncated
	}
	return err
}
