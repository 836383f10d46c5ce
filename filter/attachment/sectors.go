package attachment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// sectors are a compound file: streams in storages, as files in folders, each a chain of sectors.
// The format is [MS-CFB], learn.microsoft.com/en-us/openspecs/windows_protocols/ms-cfb.
//
// What the file says of its own length and of the number of things is not asked for: programs write
// that wrongly, and Office opens their files.
type sectors struct {
	content []byte
	shift   uint     // of the size of a sector
	table   []uint32 // sectors that tell the next one of each
	small   []uint32 // the same for small sectors
	smalls  []uint32 // sectors in which the small ones stand
	root    *entry
	damaged bool // something could not be read
}

// entry is a stream or a storage.
type entry struct {
	name    string
	id      string // class id of a storage, as it stands there
	storage bool
	depth   int
	holds   []*entry

	start uint32
	size  int64
}

// The limits of a compound file. Outlook's have the most streams, about ten for each recipient.
const (
	maxEntries = 50_000
	maxStorage = 50 // in each other
)

const (
	smallShift  = 6    // of the size of a small sector
	smallStream = 4096 // what is shorter stands in small sectors
	lastSector  = 0xFFFFFFFA
	entrySize   = 128
)

// compoundHead is how every compound file begins.
const compoundHead = "\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1"

var errSectors = errors.New("corrupt compound file")

// openSectors reads the tables and the tree of a compound file.
func openSectors(content []byte) (*sectors, error) {
	if len(content) < 512 {
		return nil, errSectors
	}
	s := &sectors{content: content, shift: 9}
	if content[30] == 12 {
		s.shift = 12
	}
	s.readTable()
	directory := s.chain(s.number(48))
	if len(directory) == 0 {
		return nil, errSectors
	}
	s.small = s.chain(s.number(60))
	if err := s.readTree(directory); err != nil {
		return nil, err
	}
	s.smalls = s.chain(s.root.start)
	return s, nil
}

func (s *sectors) number(at int) uint32 { return binary.LittleEndian.Uint32(s.content[at:]) }

// sector is what stands in one. The last of a file may be short.
func (s *sectors) sector(n uint32) []byte {
	from := (int64(n) + 1) << s.shift
	if n >= lastSector || from >= int64(len(s.content)) {
		return nil
	}
	return s.content[from:min(from+1<<s.shift, int64(len(s.content)))]
}

// most is how many sectors there can be.
func (s *sectors) most() int { return len(s.content)>>s.shift + 1 }

// readTable finds the sectors of the table of chains: the header names 109, and a chain of its own
// the others.
func (s *sectors) readTable() {
	add := func(list []byte) {
		for ; len(list) >= 4 && len(s.table) < s.most(); list = list[4:] {
			s.table = append(s.table, binary.LittleEndian.Uint32(list))
		}
	}
	add(s.content[76:512])
	next := s.number(68)
	for len(s.table) < s.most() {
		list := s.sector(next)
		if len(list) < 1<<s.shift {
			break
		}
		add(list[:len(list)-4])
		next = binary.LittleEndian.Uint32(list[len(list)-4:])
	}
}

// next is the sector behind one, by the table that stands in these.
func (s *sectors) next(table []uint32, n uint32) uint32 {
	block, at := int(n>>(s.shift-2)), int(n&(1<<(s.shift-2)-1))*4
	if block >= len(table) {
		return lastSector
	}
	list := s.sector(table[block])
	if at+4 > len(list) {
		return lastSector
	}
	return binary.LittleEndian.Uint32(list[at:])
}

// chain are the sectors from one on, up to the end, or to where more are named than there are.
func (s *sectors) chain(n uint32) (out []uint32) {
	for s.sector(n) != nil {
		if len(out) == s.most() {
			s.damaged = true
			break
		}
		out = append(out, n)
		n = s.next(s.table, n)
	}
	return out
}

// readTree reads the directory: a binary tree in each storage.
func (s *sectors) readTree(directory []uint32) error {
	type place struct {
		n  uint32
		in *entry
	}
	each := uint32(1) << s.shift / entrySize
	seen := map[uint32]bool{}
	todo := []place{{0, nil}}
	for len(todo) > 0 {
		p := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if p.n >= lastSector || p.n == 0 && p.in != nil {
			continue
		}
		if seen[p.n] || p.n/each >= uint32(len(directory)) {
			s.damaged = true
			continue
		}
		seen[p.n] = true
		if len(seen) > maxEntries {
			return exceeded(fmt.Sprintf("it has more than %d streams", maxEntries))
		}
		sector, at := s.sector(directory[p.n/each]), int(p.n%each)*entrySize
		if at+entrySize > len(sector) {
			s.damaged = true
			continue
		}
		raw := sector[at : at+entrySize]
		e := s.newEntry(raw)
		if p.in == nil {
			s.root, e.storage = e, true
		} else {
			e.depth = p.in.depth + 1
			p.in.holds = append(p.in.holds, e)
			todo = append(todo, place{binary.LittleEndian.Uint32(raw[72:]), p.in}, place{binary.LittleEndian.Uint32(raw[68:]), p.in})
		}
		if e.depth > maxStorage {
			return exceeded(fmt.Sprintf("its OLE storages are nested more than %d levels deep", maxStorage))
		}
		if e.storage {
			todo = append(todo, place{binary.LittleEndian.Uint32(raw[76:]), e})
		}
	}
	if s.root == nil {
		return errSectors
	}
	return nil
}

func (s *sectors) newEntry(raw []byte) *entry {
	e := &entry{
		name:    vba.Text16(raw[:64]),
		id:      string(raw[80:96]),
		storage: raw[66] == 1,
		start:   binary.LittleEndian.Uint32(raw[116:]),
		size:    int64(binary.LittleEndian.Uint32(raw[120:])),
	}
	if s.shift == 12 { // else the upper half may hold anything (2.6.1 there)
		e.size |= int64(binary.LittleEndian.Uint32(raw[124:])&0x7FFFFFFF) << 32
	}
	return e
}

// find is the stream or storage of that name in another; nil: there is none.
func (e *entry) find(name string) *entry {
	for _, in := range e.holds {
		if strings.EqualFold(in.name, name) {
			return in
		}
	}
	return nil
}

// walk goes through all that is in a storage, until visit returns an error.
func (e *entry) walk(visit func(*entry) error) error {
	for _, in := range e.holds {
		if err := visit(in); err != nil {
			return err
		}
		if err := in.walk(visit); err != nil {
			return err
		}
	}
	return nil
}

// stream reads one.
type stream struct {
	s     *sectors
	next  uint32
	left  int64
	most  int64 // that is left if the chain has no loop
	small bool
	rest  []byte
}

func (s *sectors) open(e *entry) *stream {
	return &stream{s: s, next: e.start, left: e.size, most: int64(len(s.content)), small: e.size < smallStream}
}

func (r *stream) Read(b []byte) (int, error) {
	if len(r.rest) == 0 {
		if r.left <= 0 {
			return 0, io.EOF
		}
		r.rest = r.sector()
		r.most -= int64(len(r.rest))
		if len(r.rest) == 0 || r.most < 0 {
			if r.most >= 0 && r.left < 1<<r.s.shift { // programs leave out what fills the last sector
				return 0, io.EOF
			}
			r.s.damaged = true
			return 0, io.ErrUnexpectedEOF
		}
		r.rest = r.rest[:min(int64(len(r.rest)), r.left)]
		r.left -= int64(len(r.rest))
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// sector is the next one.
func (r *stream) sector() []byte {
	n := r.next
	if !r.small {
		r.next = r.s.next(r.s.table, n)
		return r.s.sector(n)
	}
	r.next = r.s.next(r.s.small, n)
	each := r.s.shift - smallShift
	if n>>each >= uint32(len(r.s.smalls)) {
		return nil
	}
	sector, at := r.s.sector(r.s.smalls[n>>each]), int(n&(1<<each-1))<<smallShift
	if at >= len(sector) {
		return nil
	}
	return sector[at:min(at+1<<smallShift, len(sector))]
}

// view reads a stream from wherever somebody wants.
type view struct {
	s      *sectors
	chain  []uint32
	inline []byte // a small one
	size   int64
}

func (s *sectors) view(e *entry) *view {
	if e.size < smallStream {
		all, _ := io.ReadAll(s.open(e))
		return &view{inline: all, size: int64(len(all))}
	}
	v := &view{s: s, chain: s.chain(e.start)}
	v.size = min(e.size, int64(len(v.chain))<<s.shift)
	if e.size-v.size >= 1<<s.shift {
		s.damaged = true
	}
	return v
}

func (v *view) ReadAt(b []byte, at int64) (n int, err error) {
	if at < 0 || at >= v.size {
		return 0, io.EOF
	}
	if v.inline != nil {
		n = copy(b, v.inline[at:])
	}
	for v.inline == nil && n < len(b) && at < v.size {
		sector, skip := v.s.sector(v.chain[at>>v.s.shift]), int(at&(1<<v.s.shift-1))
		if skip >= len(sector) {
			break // a short one, at the end of the file
		}
		sector = sector[skip:]
		more := copy(b[n:], sector[:min(int64(len(sector)), v.size-at)])
		n, at = n+more, at+int64(more)
	}
	if n < len(b) {
		err = io.EOF
	}
	return n, err
}
