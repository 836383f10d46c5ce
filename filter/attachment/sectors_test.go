package attachment

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

// made is a compound file that a test makes: streams by their path, such as "Macros/VBA/dir".
type made struct {
	ids     map[string]string // class ids of storages; "" is the whole file
	streams map[string]string
}

// node is an entry of the directory that is made.
type node struct {
	name, path  string
	storage     bool
	child, next uint32
	start, size uint32
}

// bytes lays the file out: header, table, directory, small sectors and their table, large streams.
func (m made) bytes() []byte {
	nodes := m.nodes()
	var smalls, large []byte
	var smallNext []uint32
	largeAt := []int{}
	for i := range nodes {
		n, content := &nodes[i], m.streams[nodes[i].path]
		if n.storage {
			continue
		}
		n.size = uint32(len(content))
		if len(content) < smallStream {
			n.start = uint32(len(smallNext))
			smallNext = append(smallNext, chained(n.start, (len(content)+63)/64)...)
			smalls = append(smalls, padded(content, 64)...)
			continue
		}
		n.start = uint32(len(large) / 512)
		largeAt = append(largeAt, i)
		large = append(large, padded(content, 512)...)
	}
	directory := (len(nodes)*entrySize + 511) / 512
	smallTable, smallSize := (len(smallNext)*4+511)/512, (len(smalls)+511)/512
	rest := directory + smallTable + smallSize + len(large)/512
	tables, lists := 1, 0 // lists name the tables that the header has no room for
	for tables*128 < tables+lists+rest {
		tables++
		lists = max(0, tables-109+126) / 127
	}
	next := slices.Repeat([]uint32{0xFFFFFFFD}, tables+lists)
	add := func(sectors int) uint32 {
		start := uint32(len(next))
		next = append(next, chained(start, sectors)...)
		return start
	}
	atDirectory, atTable, atSmalls, atLarge := add(directory), add(smallTable), add(smallSize), uint32(len(next))
	for _, i := range largeAt {
		nodes[i].start += atLarge
		add((int(nodes[i].size) + 511) / 512)
	}
	nodes[0].start, nodes[0].size = atSmalls, uint32(len(smalls))

	out := headOf(tables, lists, atDirectory, atTable)
	out = append(out, padded(numbers(next), 512)...)
	for i := range lists {
		for j := range 127 {
			out = append(out, u32(min(109+127*i+j, tables-1))...)
		}
		out = append(out, u32(tables+i+1)...)
	}
	for _, n := range nodes {
		out = append(out, n.bytes(m.ids[n.path])...)
	}
	out = append(out, make([]byte, directory*512-len(nodes)*entrySize)...)
	out = append(out, padded(numbers(smallNext), 512)...)
	out = append(out, padded(string(smalls), 512)...)
	return append(out, large...)
}

// headOf is the header of a file with so many tables, and lists of them.
func headOf(tables, lists int, atDirectory, atTable uint32) []byte {
	out := make([]byte, 512)
	copy(out, "\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1")
	put := func(at int, v uint32) { binary.LittleEndian.PutUint32(out[at:], v) }
	put(24, 0x0003003E)
	put(28, 0x0009FFFE)
	put(32, 6)
	put(44, uint32(tables))
	put(48, atDirectory)
	put(56, smallStream)
	put(60, atTable)
	put(68, 0xFFFFFFFE)
	if lists > 0 {
		put(68, uint32(tables))
		put(72, uint32(lists))
	}
	for i := range 109 {
		put(76+4*i, 0xFFFFFFFF)
		if i < tables {
			put(76+4*i, uint32(i))
		}
	}
	return out
}

// nodes are the root, and what lies in it; what lies in one storage is a list.
func (m made) nodes() []node {
	nodes := []node{{name: "Root Entry", storage: true, child: noEntry, next: noEntry}}
	at := map[string]int{"": 0}
	var place func(path string, storage bool) int
	place = func(path string, storage bool) int {
		if i, there := at[path]; there {
			return i
		}
		in, name := "", path
		if i := strings.LastIndexByte(path, '/'); i >= 0 {
			in, name = path[:i], path[i+1:]
		}
		parent := place(in, true)
		i := len(nodes)
		nodes = append(nodes, node{name: name, path: path, storage: storage, child: noEntry, next: nodes[parent].child})
		nodes[parent].child, at[path] = uint32(i), i
		return i
	}
	var paths []string
	for path := range m.streams {
		paths = append(paths, path)
	}
	slices.Sort(paths)
	for _, path := range paths {
		place(path, false)
	}
	return nodes
}

const noEntry = 0xFFFFFFFF

func (n node) bytes(id string) []byte {
	b := make([]byte, entrySize)
	for i, u := range utf16.Encode([]rune(n.name)) {
		binary.LittleEndian.PutUint16(b[2*i:], u)
	}
	b[64] = byte(2*len(utf16.Encode([]rune(n.name))) + 2)
	b[66] = 2
	if n.storage {
		b[66] = 1
	}
	if n.path == "" {
		b[66] = 5
	}
	binary.LittleEndian.PutUint32(b[68:], noEntry)
	binary.LittleEndian.PutUint32(b[72:], n.next)
	binary.LittleEndian.PutUint32(b[76:], n.child)
	if !n.storage {
		binary.LittleEndian.PutUint32(b[76:], noEntry)
	}
	copy(b[80:], id)
	binary.LittleEndian.PutUint32(b[116:], n.start)
	binary.LittleEndian.PutUint32(b[120:], n.size)
	return b
}

func chained(from uint32, n int) (out []uint32) {
	for i := range n {
		out = append(out, from+uint32(i)+1)
	}
	if n > 0 {
		out[n-1] = 0xFFFFFFFE
	}
	return out
}

func numbers(n []uint32) string {
	var b []byte
	for _, v := range n {
		b = binary.LittleEndian.AppendUint32(b, v)
	}
	return string(b)
}

func padded(s string, to int) []byte {
	return append([]byte(s), make([]byte, (to-len(s)%to)%to)...)
}

// streamsOf reads all streams, by their paths.
func streamsOf(t testing.TB, content []byte) map[string]string {
	t.Helper()
	s, err := openSectors(content)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	var walk func(e *entry, path string)
	walk = func(e *entry, path string) {
		for _, in := range e.holds {
			if in.storage {
				walk(in, path+in.name+"/")
				continue
			}
			b, err := io.ReadAll(s.open(in))
			if err != nil {
				t.Errorf("%s%s: %v", path, in.name, err)
			}
			out[path+in.name] = string(b)
		}
	}
	walk(s.root, "")
	return out
}

func TestStreamsOfAllSizesAreRead(t *testing.T) {
	want := map[string]string{
		"empty": "", "small": "x", "Deep/er/small": strings.Repeat("small ", 600),
		"large": strings.Repeat("large ", 10_000), "Deep/large": strings.Repeat("z", smallStream),
		"beyond the header": strings.Repeat("seven.7", 9<<17), "z": strings.Repeat("last", 2000),
	}
	got := streamsOf(t, made{streams: want}.bytes())
	for path, text := range want {
		if got[path] != text {
			t.Errorf("%s has %d bytes, not %d", path, len(got[path]), len(text))
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d streams", len(got))
	}
}

func TestWrongCountsInTheHeaderLoseNothing(t *testing.T) {
	for _, name := range []string{"SimpleMacro.doc", "SimpleMacro.xls", "SimpleMacro.ppt"} {
		whole := read(t, name)
		want := streamsOf(t, whole)
		for _, count := range []int{44, 64, 72} { // sectors of the three tables
			for _, wrong := range []uint32{0, 1, 9, 0xFFFFFFFF} {
				damaged := bytes.Clone(whole)
				binary.LittleEndian.PutUint32(damaged[count:], wrong)
				for path, text := range streamsOf(t, damaged) {
					if text != want[path] {
						t.Errorf("%s: with %d at %d, %q has %d bytes, not %d", name, wrong, count, path, len(text), len(want[path]))
					}
				}
			}
		}
	}
}

// edited changes numbers in a compound file that a test has made: the next sector of one, or a field
// of the directory's entry of that name.
type edited []byte

func (c edited) next(sector, to uint32) {
	binary.LittleEndian.PutUint32(c[512+4*sector:], to)
}

func (c edited) entry(t testing.TB, name string) []byte {
	t.Helper()
	at := bytes.Index(c, append([]byte(wide(name)), 0, 0))
	if at < 0 {
		t.Fatalf("there is no %s", name)
	}
	return c[at : at+entrySize]
}

func TestLoopsEndAndAreNeverClean(t *testing.T) {
	plain := with(streamsOf(t, read(t, "SampleSS.xls")), "", map[string]string{"Storage/one": "1", "Storage/two": "2"})
	damaged := "a.xls cannot be inspected: this Office document is damaged [unreadable-files]"
	for name, change := range map[string]func(c edited){
		"the workbook": func(c edited) {
			e := c.entry(t, "Workbook")
			start := binary.LittleEndian.Uint32(e[116:])
			c.next(start+3, start)
			binary.LittleEndian.PutUint32(e[120:], 0xFFFFFFF0)
		},
		"the directory": func(c edited) {
			start := binary.LittleEndian.Uint32(c[48:])
			c.next(start, start)
		},
		"a storage that lies in itself": func(c edited) {
			binary.LittleEndian.PutUint32(c.entry(t, "Storage")[76:], (uint32(bytes.Index(c, c.entry(t, "Storage")))-512*(1+binary.LittleEndian.Uint32(c[48:])))/entrySize)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := edited(made{streams: plain}.bytes())
			change(c)
			expect(t, "a.xls", c, damaged)
		})
	}
}

func TestMoreStreamsThanAnybodyHasAreNeverClean(t *testing.T) {
	streams := map[string]string{}
	for i := range maxEntries + 1 {
		streams[u32(i+0x20000+0x41<<8)+"x"] = ""
	}
	expect(t, "a.doc", made{streams: streams}.bytes(), "a.doc cannot be inspected: it has more than 50000 streams [unreadable-files]")
	expect(t, "a.doc", made{streams: map[string]string{strings.Repeat("a/", maxStorage+1) + "b": ""}}.bytes(),
		"a.doc cannot be inspected: its OLE storages are nested more than 50 levels deep [unreadable-files]")
}
