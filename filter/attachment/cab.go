package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// This file reads cabinets (learn.microsoft.com/en-us/previous-versions/bb417343(v=msdn.10)).

// cabFile is a file in a cabinet.
type cabFile struct {
	name   string
	size   int64
	at     int64 // in the unpacked folder
	folder int
}

// cabFolder is a row of files that are packed together, in blocks.
type cabFolder struct {
	data   []byte // from the first block on
	blocks int
	method uint16
	extra  int // bytes in the header of each block
}

var errCab = errors.New("corrupt CAB archive")

// cab looks into a cabinet.
func (l *Look) cab(f *file) error {
	data, err := l.all(f)
	if err != nil {
		return err
	}
	folders, files, err := readCab(data)
	if err != nil {
		return err
	}
	slices.SortStableFunc(files, func(a, b cabFile) int {
		if a.folder != b.folder {
			return a.folder - b.folder
		}
		return int(a.at - b.at)
	})
	a := &archive{l: l, f: f}
	var r *cabReader
	for _, one := range files {
		if one.folder >= len(folders) {
			err = a.shut(one.name, closed("part of it is in another CAB file"))
		} else if why := folders[one.folder].shut(); why != nil {
			err = a.shut(one.name, why)
		} else {
			if r == nil || r.folder != one.folder || r.pos > one.at {
				r = &cabReader{cabFolder: folders[one.folder], folder: one.folder}
			}
			if err = onlyLimit(l.skip(io.LimitReader(r, one.at-r.pos))); err == nil {
				err = a.member(one.name, one.size, &exactly{r, one.size})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *cabFolder) shut() error {
	switch f.method & 0xF {
	case 0, 1:
		return nil
	case 2:
		return closed("Quantum compression is not supported")
	case 3:
		return closed("LZX compression is not supported")
	}
	return errCab
}

// readCab reads the lists of a cabinet.
func readCab(data []byte) (folders []cabFolder, files []cabFile, err error) {
	if len(data) < 36 {
		return nil, nil, errCab
	}
	number := func(at int) int { return int(binary.LittleEndian.Uint16(data[at:])) }
	flags, at := number(30), 36
	extraFolder, extraBlock := 0, 0
	if flags&4 != 0 && len(data) >= 40 {
		extraFolder, extraBlock = int(data[38]), int(data[39])
		at += 4 + number(36)
	}
	texts := 0 // names of the cabinets before and behind this one
	for _, bit := range []int{1, 2} {
		if flags&bit != 0 {
			texts += 2
		}
	}
	for range texts {
		end := -1
		if at < len(data) {
			end = bytes.IndexByte(data[at:], 0)
		}
		if end < 0 {
			return nil, nil, errCab
		}
		at += end + 1
	}
	for range number(26) {
		if at+8 > len(data) {
			return nil, nil, errCab
		}
		start := min(int64(binary.LittleEndian.Uint32(data[at:])), int64(len(data)))
		folders = append(folders, cabFolder{data: data[start:], blocks: number(at + 4), method: uint16(number(at + 6)), extra: extraBlock})
		at += 8 + extraFolder
	}
	list := data[min(int64(binary.LittleEndian.Uint32(data[16:])), int64(len(data))):]
	for range number(28) {
		if len(list) < 16 {
			return nil, nil, errCab
		}
		end := bytes.IndexByte(list[16:], 0)
		if end < 0 {
			return nil, nil, errCab
		}
		files = append(files, cabFile{
			name:   plainName(list[16 : 16+end]),
			size:   int64(binary.LittleEndian.Uint32(list)),
			at:     int64(binary.LittleEndian.Uint32(list[4:])),
			folder: int(binary.LittleEndian.Uint16(list[8:])),
		})
		list = list[16+end+1:]
	}
	return folders, files, nil
}

// cabReader unpacks a folder.
type cabReader struct {
	cabFolder
	folder int
	pos    int64
	block  []byte // what of the present one nobody has read
	before []byte // the one before it, to which a packed one refers
}

func (r *cabReader) Read(p []byte) (int, error) {
	for len(r.block) == 0 {
		if r.blocks == 0 {
			return 0, io.EOF
		}
		r.blocks--
		if err := r.next(); err != nil {
			r.blocks = 0
			return 0, err
		}
	}
	n := copy(p, r.block)
	r.block = r.block[n:]
	r.pos += int64(n)
	return n, nil
}

// next unpacks a block.
func (r *cabReader) next() error {
	head := 8 + r.extra
	if len(r.data) < head {
		return errCut
	}
	packed, size := int(binary.LittleEndian.Uint16(r.data[4:])), int(binary.LittleEndian.Uint16(r.data[6:]))
	if len(r.data) < head+packed {
		return errCut
	}
	block := r.data[head : head+packed]
	r.data = r.data[head+packed:]
	if r.method&0xF == 0 {
		r.block = block
		return nil
	}
	if !bytes.HasPrefix(block, []byte("CK")) {
		return errCab
	}
	out := make([]byte, size)
	if _, err := io.ReadFull(flate.NewReaderDict(bytes.NewReader(block[2:]), r.before), out); err != nil {
		return errCab
	}
	r.block, r.before = out, out
	return nil
}

// exactly reads so many bytes, or fails.
type exactly struct {
	r    io.Reader
	left int64
}

func (e *exactly) Read(p []byte) (int, error) {
	if e.left == 0 {
		return 0, io.EOF
	}
	n, err := e.r.Read(p[:min(int64(len(p)), e.left)])
	if e.left -= int64(n); err == io.EOF && e.left > 0 {
		err = errCut
	}
	return n, err
}
