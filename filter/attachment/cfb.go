package attachment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// cfbFile is a parsed compound file. It contains streams in storages, much like files in directories. Each stream
// is a chain of sectors. The format is [MS-CFB], learn.microsoft.com/en-us/openspecs/windows_protocols/ms-cfb.
//
// The lengths and counts in the header are ignored, because some applications write them incorrectly and Office
// still opens their files.
type cfbFile struct {
	content     []byte
	sectorShift uint     // log2 of the sector size
	fat         []uint32 // sectors that hold the FAT, which maps each sector to the next in its chain
	miniFAT     []uint32 // sectors that hold the FAT for mini sectors
	miniStream  []uint32 // sectors that hold the mini sectors
	root        *cfbEntry
	damaged     bool // part of the file could not be read
	truncated   bool // a sector beyond the end of the file was needed
	hasLoop     bool // a sector chain or the directory loops
}

// cfbEntry is the directory entry of a stream or a storage.
type cfbEntry struct {
	name      string
	classID   string // raw CLSID of a storage
	isStorage bool
	depth     int
	children  []*cfbEntry

	start uint32
	size  int64
}

// Limits for a compound file. Outlook messages have the most streams, about ten per recipient.
const (
	maxCFBEntries   = 50_000
	maxStorageDepth = 50 // nesting depth of storages
)

const (
	miniSectorShift  = 6    // log2 of the mini sector size
	miniStreamCutoff = 4096 // shorter streams are stored in mini sectors
	maxRegularSector = 0xFFFFFFFA
	cfbEntrySize     = 128
)

// cfbSignature is the magic number of a compound file.
const cfbSignature = "\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1"

var errCorruptCFB = errors.New("corrupt compound file")

// parseCFB parses the allocation tables and the directory of a compound file. With an error, it returns what it has
// parsed so far.
func parseCFB(content []byte) (*cfbFile, error) {
	if len(content) < 512 {
		return &cfbFile{truncated: true}, errCorruptCFB
	}
	cf := &cfbFile{content: content, sectorShift: 9}
	if content[30] == 12 {
		cf.sectorShift = 12
	}
	cf.readFAT()
	directory := cf.chain(cf.uint32At(48))
	if len(directory) == 0 {
		return cf, errCorruptCFB
	}
	cf.miniFAT = cf.chain(cf.uint32At(60))
	if err := cf.readDirectory(directory); err != nil {
		return cf, err
	}
	cf.miniStream = cf.chain(cf.root.start)
	return cf, nil
}

func (cf *cfbFile) uint32At(off int) uint32 { return binary.LittleEndian.Uint32(cf.content[off:]) }

// sector returns the content of sector n, or nil if there is no such sector. The last sector of the file may be
// short.
func (cf *cfbFile) sector(n uint32) []byte {
	from := (int64(n) + 1) << cf.sectorShift
	if n < maxRegularSector && from+1<<cf.sectorShift > int64(len(cf.content)) {
		cf.truncated = true
	}
	if n >= maxRegularSector || from >= int64(len(cf.content)) {
		return nil
	}
	return cf.content[from:min(from+1<<cf.sectorShift, int64(len(cf.content)))]
}

// maxSectors returns an upper bound on the number of sectors in the file.
func (cf *cfbFile) maxSectors() int { return len(cf.content)>>cf.sectorShift + 1 }

// readFAT collects the sector numbers of the FAT. The header lists the first 109, and the DIFAT chain lists the
// rest.
func (cf *cfbFile) readFAT() {
	add := func(list []byte) {
		for ; len(list) >= 4 && len(cf.fat) < cf.maxSectors(); list = list[4:] {
			cf.fat = append(cf.fat, binary.LittleEndian.Uint32(list))
		}
	}
	add(cf.content[76:512])
	next := cf.uint32At(68)
	for len(cf.fat) < cf.maxSectors() {
		list := cf.sector(next)
		if len(list) < 1<<cf.sectorShift {
			break
		}
		add(list[:len(list)-4])
		next = binary.LittleEndian.Uint32(list[len(list)-4:])
	}
}

// nextSector returns the successor of sector n, or maxRegularSector if n is out of range. table lists the sectors
// that hold the FAT or the mini FAT.
func (cf *cfbFile) nextSector(table []uint32, n uint32) uint32 {
	block, off := int(n>>(cf.sectorShift-2)), int(n&(1<<(cf.sectorShift-2)-1))*4
	if block >= len(table) {
		return maxRegularSector
	}
	list := cf.sector(table[block])
	if off+4 > len(list) {
		return maxRegularSector
	}
	return binary.LittleEndian.Uint32(list[off:])
}

// chain returns the sectors of the chain that starts at n. If the chain loops, it stops after maxSectors and marks
// the file as damaged.
func (cf *cfbFile) chain(n uint32) (out []uint32) {
	for cf.sector(n) != nil {
		if len(out) == cf.maxSectors() {
			cf.damaged, cf.hasLoop = true, true
			break
		}
		out = append(out, n)
		n = cf.nextSector(cf.fat, n)
	}
	return out
}

// readDirectory builds the entry tree from the directory sectors, which store the children of each storage as a
// binary tree.
func (cf *cfbFile) readDirectory(directory []uint32) error {
	type pending struct {
		n      uint32
		parent *cfbEntry
	}
	perSector := uint32(1) << cf.sectorShift / cfbEntrySize
	seen := map[uint32]bool{}
	stack := []pending{{0, nil}}
	for len(stack) > 0 {
		p := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if p.n >= maxRegularSector || p.n == 0 && p.parent != nil {
			continue
		}
		if seen[p.n] || p.n/perSector >= uint32(len(directory)) {
			cf.damaged, cf.hasLoop = true, cf.hasLoop || seen[p.n]
			continue
		}
		seen[p.n] = true
		if len(seen) > maxCFBEntries {
			return fileLimitError(fmt.Sprintf("it has more than %d streams", maxCFBEntries))
		}
		sector, off := cf.sector(directory[p.n/perSector]), int(p.n%perSector)*cfbEntrySize
		if off+cfbEntrySize > len(sector) {
			cf.damaged = true
			continue
		}
		raw := sector[off : off+cfbEntrySize]
		e := cf.newEntry(raw)
		if p.parent == nil {
			cf.root, e.isStorage = e, true
		} else {
			e.depth = p.parent.depth + 1
			p.parent.children = append(p.parent.children, e)
			stack = append(stack, pending{binary.LittleEndian.Uint32(raw[72:]), p.parent}, pending{binary.LittleEndian.Uint32(raw[68:]), p.parent})
		}
		if e.depth > maxStorageDepth {
			return fileLimitError(fmt.Sprintf("its OLE storages are nested more than %d levels deep", maxStorageDepth))
		}
		if e.isStorage {
			stack = append(stack, pending{binary.LittleEndian.Uint32(raw[76:]), e})
		}
	}
	if cf.root == nil {
		return errCorruptCFB
	}
	return nil
}

func (cf *cfbFile) newEntry(raw []byte) *cfbEntry {
	e := &cfbEntry{
		name:      vba.DecodeUTF16(raw[:64]),
		classID:   string(raw[80:96]),
		isStorage: raw[66] == 1,
		start:     binary.LittleEndian.Uint32(raw[116:]),
		size:      int64(binary.LittleEndian.Uint32(raw[120:])),
	}
	if cf.sectorShift == 12 { // otherwise the upper 32 bits may be garbage ([MS-CFB] 2.6.1)
		e.size |= int64(binary.LittleEndian.Uint32(raw[124:])&0x7FFFFFFF) << 32
	}
	return e
}

// find returns the child of e with the given name, ignoring case, or nil if there is none.
func (e *cfbEntry) find(name string) *cfbEntry {
	for _, child := range e.children {
		if strings.EqualFold(child.name, name) {
			return child
		}
	}
	return nil
}

// walk calls visit for each descendant of e, and stops at the first error.
func (e *cfbEntry) walk(visit func(*cfbEntry) error) error {
	for _, child := range e.children {
		if err := visit(child); err != nil {
			return err
		}
		if err := child.walk(visit); err != nil {
			return err
		}
	}
	return nil
}

// cfbReader reads a stream of a compound file sequentially.
type cfbReader struct {
	cf        *cfbFile
	next      uint32
	remaining int64
	budget    int64 // bytes left before the chain must contain a loop
	mini      bool
	buf       []byte
}

func (cf *cfbFile) open(e *cfbEntry) *cfbReader {
	return &cfbReader{cf: cf, next: e.start, remaining: e.size, budget: int64(len(cf.content)), mini: e.size < miniStreamCutoff}
}

func (r *cfbReader) Read(b []byte) (int, error) {
	if len(r.buf) == 0 {
		if r.remaining <= 0 {
			return 0, io.EOF
		}
		r.buf = r.nextSector()
		r.budget -= int64(len(r.buf))
		if len(r.buf) == 0 || r.budget < 0 {
			if r.budget >= 0 && r.remaining < 1<<r.cf.sectorShift { // some writers omit the last sector's padding
				return 0, io.EOF
			}
			r.cf.damaged = true
			return 0, io.ErrUnexpectedEOF
		}
		r.buf = r.buf[:min(int64(len(r.buf)), r.remaining)]
		r.remaining -= int64(len(r.buf))
	}
	n := copy(b, r.buf)
	r.buf = r.buf[n:]
	return n, nil
}

// nextSector returns the content of the stream's next sector or mini sector, and advances along the chain.
func (r *cfbReader) nextSector() []byte {
	n := r.next
	if !r.mini {
		r.next = r.cf.nextSector(r.cf.fat, n)
		return r.cf.sector(n)
	}
	r.next = r.cf.nextSector(r.cf.miniFAT, n)
	shift := r.cf.sectorShift - miniSectorShift
	if n>>shift >= uint32(len(r.cf.miniStream)) {
		return nil
	}
	sector, off := r.cf.sector(r.cf.miniStream[n>>shift]), int(n&(1<<shift-1))<<miniSectorShift
	if off >= len(sector) {
		return nil
	}
	return sector[off:min(off+1<<miniSectorShift, len(sector))]
}

// cfbReaderAt provides random access to a stream of a compound file.
type cfbReaderAt struct {
	cf     *cfbFile
	chain  []uint32
	inline []byte // the whole stream, if it is stored in mini sectors
	size   int64
}

func (cf *cfbFile) readerAt(e *cfbEntry) *cfbReaderAt {
	if e.size < miniStreamCutoff {
		data, _ := io.ReadAll(cf.open(e))
		return &cfbReaderAt{inline: data, size: int64(len(data))}
	}
	r := &cfbReaderAt{cf: cf, chain: cf.chain(e.start)}
	r.size = min(e.size, int64(len(r.chain))<<cf.sectorShift)
	if e.size-r.size >= 1<<cf.sectorShift {
		cf.damaged = true
	}
	return r
}

func (r *cfbReaderAt) ReadAt(b []byte, off int64) (n int, err error) {
	if off < 0 || off >= r.size {
		return 0, io.EOF
	}
	if r.inline != nil {
		n = copy(b, r.inline[off:])
	}
	for r.inline == nil && n < len(b) && off < r.size {
		sector, skip := r.cf.sector(r.chain[off>>r.cf.sectorShift]), int(off&(1<<r.cf.sectorShift-1))
		if skip >= len(sector) {
			break // short sector at the end of the file
		}
		sector = sector[skip:]
		copied := copy(b[n:], sector[:min(int64(len(sector)), r.size-off)])
		n, off = n+copied, off+int64(copied)
	}
	if n < len(b) {
		err = io.EOF
	}
	return n, err
}
