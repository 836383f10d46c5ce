package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// This file reads Microsoft cabinet (CAB) archives
// (learn.microsoft.com/en-us/previous-versions/bb417343(v=msdn.10)).

// cabFile is a file in a cabinet.
type cabFile struct {
	name   string
	size   int64
	offset int64 // offset in the decompressed folder
	folder int
}

// cabFolder is a sequence of files that are compressed together as a series of data blocks.
type cabFolder struct {
	data     []byte // starts at the first data block
	blocks   int
	method   uint16
	reserved int // reserved bytes in each block header
}

var errCorruptCab = errors.New("corrupt CAB archive")

// inspectCab inspects the files in a CAB archive.
func (ins *Inspector) inspectCab(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	folders, files, err := parseCab(data)
	if err != nil {
		return err
	}
	slices.SortStableFunc(files, func(a, b cabFile) int {
		if a.folder != b.folder {
			return a.folder - b.folder
		}
		return int(a.offset - b.offset)
	})
	a := &archive{ins: ins, f: f}
	var r *cabReader
	for _, member := range files {
		if member.folder >= len(folders) {
			err = a.reportUnreadable(member.name, unreadableError("part of it is in another CAB file"))
		} else if methodErr := folders[member.folder].checkSupported(); methodErr != nil {
			err = a.reportUnreadable(member.name, methodErr)
		} else {
			if r == nil || r.folder != member.folder || r.pos > member.offset {
				r = &cabReader{cabFolder: folders[member.folder], folder: member.folder}
			}
			if err = asLimitError(ins.discard(io.LimitReader(r, member.offset-r.pos))); err == nil {
				err = a.inspectMember(member.name, member.size, &exactReader{r, member.size})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *cabFolder) checkSupported() error {
	switch f.method & 0xF {
	case 0, 1:
		return nil
	case 2:
		return unreadableError("Quantum compression is not supported")
	case 3:
		return unreadableError("LZX compression is not supported")
	}
	return errCorruptCab
}

// parseCab parses the folder and file tables of a cabinet.
func parseCab(data []byte) (folders []cabFolder, files []cabFile, err error) {
	if len(data) < 36 {
		return nil, nil, errCorruptCab
	}
	uint16At := func(off int) int { return int(binary.LittleEndian.Uint16(data[off:])) }
	flags, off := uint16At(30), 36
	folderReserved, blockReserved := 0, 0
	if flags&4 != 0 && len(data) >= 40 {
		folderReserved, blockReserved = int(data[38]), int(data[39])
		off += 4 + uint16At(36)
	}
	numNames := 0 // strings that name the previous and next cabinets
	for _, bit := range []int{1, 2} {
		if flags&bit != 0 {
			numNames += 2
		}
	}
	for range numNames {
		end := -1
		if off < len(data) {
			end = bytes.IndexByte(data[off:], 0)
		}
		if end < 0 {
			return nil, nil, errCorruptCab
		}
		off += end + 1
	}
	for range uint16At(26) {
		if off+8 > len(data) {
			return nil, nil, errCorruptCab
		}
		start := min(int64(binary.LittleEndian.Uint32(data[off:])), int64(len(data)))
		folders = append(folders, cabFolder{data: data[start:], blocks: uint16At(off + 4), method: uint16(uint16At(off + 6)), reserved: blockReserved})
		off += 8 + folderReserved
	}
	list := data[min(int64(binary.LittleEndian.Uint32(data[16:])), int64(len(data))):]
	for range uint16At(28) {
		if len(list) < 16 {
			return nil, nil, errCorruptCab
		}
		end := bytes.IndexByte(list[16:], 0)
		if end < 0 {
			return nil, nil, errCorruptCab
		}
		files = append(files, cabFile{
			name:   decodeFileName(list[16 : 16+end]),
			size:   int64(binary.LittleEndian.Uint32(list)),
			offset: int64(binary.LittleEndian.Uint32(list[4:])),
			folder: int(binary.LittleEndian.Uint16(list[8:])),
		})
		list = list[16+end+1:]
	}
	return folders, files, nil
}

// cabReader decompresses a cabFolder.
type cabReader struct {
	cabFolder
	folder    int
	pos       int64
	block     []byte // unread part of the current block
	prevBlock []byte // last decompressed block, the dictionary for the next one
}

func (r *cabReader) Read(p []byte) (int, error) {
	for len(r.block) == 0 {
		if r.blocks == 0 {
			return 0, io.EOF
		}
		r.blocks--
		if err := r.nextBlock(); err != nil {
			r.blocks = 0
			return 0, err
		}
	}
	n := copy(p, r.block)
	r.block = r.block[n:]
	r.pos += int64(n)
	return n, nil
}

// nextBlock decompresses the next data block into r.block.
func (r *cabReader) nextBlock() error {
	headerLen := 8 + r.reserved
	if len(r.data) < headerLen {
		return errTruncated
	}
	compressedLen, size := int(binary.LittleEndian.Uint16(r.data[4:])), int(binary.LittleEndian.Uint16(r.data[6:]))
	truncated := len(r.data) < headerLen+compressedLen // the start of the block can still be extracted
	block := r.data[headerLen:min(headerLen+compressedLen, len(r.data))]
	r.data = r.data[headerLen+len(block):]
	if truncated && len(block) < len("CK") {
		return errTruncated
	}
	if r.method&0xF == 0 {
		r.block = block
		return nil
	}
	if !bytes.HasPrefix(block, []byte("CK")) {
		return errCorruptCab
	}
	out := make([]byte, size)
	n, err := io.ReadFull(flate.NewReaderDict(bytes.NewReader(block[2:]), r.prevBlock), out)
	if err != nil && !(truncated && err == io.ErrUnexpectedEOF) {
		return errCorruptCab
	}
	r.block, r.prevBlock = out[:n], out
	return nil
}

// exactReader reads a fixed number of bytes from r. It returns errTruncated if r ends early.
type exactReader struct {
	r         io.Reader
	remaining int64
}

func (e *exactReader) Read(p []byte) (int, error) {
	if e.remaining == 0 {
		return 0, io.EOF
	}
	n, err := e.r.Read(p[:min(int64(len(p)), e.remaining)])
	if e.remaining -= int64(n); err == io.EOF && e.remaining > 0 {
		err = errTruncated
	}
	return n, err
}
