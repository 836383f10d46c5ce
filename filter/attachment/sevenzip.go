package attachment

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/bodgit/sevenzip"
)

// sevenZip looks into a 7z archive.
func (l *Look) sevenZip(f *file) error {
	data, err := l.all(f)
	if err != nil {
		return err
	}
	return l.sevenZipOf(f, data)
}

func (l *Look) sevenZipOf(f *file, data []byte) error {
	head, err := readSevenHeader(data)
	if err != nil {
		return err
	}
	if head.files > l.limits.Files {
		return l.tooMany()
	}
	r, err := sevenzip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return err
	}
	a := &archive{l: l, f: f}
	left := make([]int, len(head.folders)) // files in each folder that are to come
	for _, one := range r.File {
		if one.UncompressedSize > 0 {
			left[one.Stream]++
		}
	}
	for _, one := range r.File {
		if strings.HasSuffix(one.Name, "/") && one.UncompressedSize == 0 {
			continue
		}
		folder := sevenFolder{}
		if one.UncompressedSize > 0 {
			folder = head.folders[one.Stream]
			left[one.Stream]--
		}
		if why := folder.shut(); why != nil {
			err = a.shut(one.Name, why)
		} else {
			err = a.seven(one, folder.size > 0 && left[one.Stream] > 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// shut is why a folder is not unpacked.
func (f *sevenFolder) shut() error {
	switch {
	case f.encrypted:
		return errEncrypted
	case f.dictionary > maxDictionary:
		return errDictionary
	case f.method != "":
		return closed("7z method " + f.method + " is not supported")
	}
	return nil
}

// seven looks at one file. more: others are unpacked from the same stream behind it.
func (a *archive) seven(one *sevenzip.File, more bool) error {
	r, err := one.Open()
	if err != nil {
		return a.shut(one.Name, err)
	}
	defer r.Close()
	if err := a.member(one.Name, int64(min(one.UncompressedSize, 1<<62)), r); err != nil || !more {
		return err
	}
	return onlyLimit(a.l.skip(r)) // else the next one says that the stream is damaged
}

func (l *Look) tooMany() limit {
	return limit(fmt.Sprintf("the message has more than %d files", l.limits.Files))
}
