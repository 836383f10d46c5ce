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

// cfbBuilder builds a compound file from streams keyed by path, such as "Macros/VBA/dir".
type cfbBuilder struct {
	classIDs map[string]string // CLSIDs by storage path; "" is the root
	streams  map[string]string
}

// cfbNode is a directory entry of the file being built.
type cfbNode struct {
	name, path  string
	storage     bool
	child, next uint32
	start, size uint32
}

// bytes returns the file: header, FAT, DIFAT, directory, mini FAT, mini stream and large streams.
func (b cfbBuilder) bytes() []byte {
	nodes := b.nodes()
	var miniStream, large []byte
	var miniFAT []uint32
	largeNodes := []int{}
	for i := range nodes {
		n, content := &nodes[i], b.streams[nodes[i].path]
		if n.storage {
			continue
		}
		n.size = uint32(len(content))
		if len(content) < miniStreamCutoff {
			n.start = uint32(len(miniFAT))
			miniFAT = append(miniFAT, sectorChain(n.start, (len(content)+63)/64)...)
			miniStream = append(miniStream, pad(content, 64)...)
			continue
		}
		n.start = uint32(len(large) / 512)
		largeNodes = append(largeNodes, i)
		large = append(large, pad(content, 512)...)
	}
	directory := (len(nodes)*cfbEntrySize + 511) / 512
	miniFATSectors, miniSectors := (len(miniFAT)*4+511)/512, (len(miniStream)+511)/512
	rest := directory + miniFATSectors + miniSectors + len(large)/512
	fatSectors, difatSectors := 1, 0 // DIFAT sectors list the FAT sectors that do not fit in the header
	for fatSectors*128 < fatSectors+difatSectors+rest {
		fatSectors++
		difatSectors = max(0, fatSectors-109+126) / 127
	}
	fat := slices.Repeat([]uint32{0xFFFFFFFD}, fatSectors+difatSectors)
	add := func(sectors int) uint32 {
		start := uint32(len(fat))
		fat = append(fat, sectorChain(start, sectors)...)
		return start
	}
	dirStart, miniFATStart, miniStart, largeStart := add(directory), add(miniFATSectors), add(miniSectors), uint32(len(fat))
	for _, i := range largeNodes {
		nodes[i].start += largeStart
		add((int(nodes[i].size) + 511) / 512)
	}
	nodes[0].start, nodes[0].size = miniStart, uint32(len(miniStream))

	out := cfbHeader(fatSectors, difatSectors, dirStart, miniFATStart)
	out = append(out, pad(encodeUint32s(fat), 512)...)
	for i := range difatSectors {
		for j := range 127 {
			out = append(out, u32(min(109+127*i+j, fatSectors-1))...)
		}
		out = append(out, u32(fatSectors+i+1)...)
	}
	for _, n := range nodes {
		out = append(out, n.bytes(b.classIDs[n.path])...)
	}
	out = append(out, make([]byte, directory*512-len(nodes)*cfbEntrySize)...)
	out = append(out, pad(encodeUint32s(miniFAT), 512)...)
	out = append(out, pad(string(miniStream), 512)...)
	return append(out, large...)
}

// cfbHeader returns the header of a file with the given numbers of FAT and DIFAT sectors.
func cfbHeader(fatSectors, difatSectors int, dirStart, miniFATStart uint32) []byte {
	out := make([]byte, 512)
	copy(out, "\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1")
	put := func(off int, v uint32) { binary.LittleEndian.PutUint32(out[off:], v) }
	put(24, 0x0003003E)
	put(28, 0x0009FFFE)
	put(32, 6)
	put(44, uint32(fatSectors))
	put(48, dirStart)
	put(56, miniStreamCutoff)
	put(60, miniFATStart)
	put(68, 0xFFFFFFFE)
	if difatSectors > 0 {
		put(68, uint32(fatSectors))
		put(72, uint32(difatSectors))
	}
	for i := range 109 {
		put(76+4*i, 0xFFFFFFFF)
		if i < fatSectors {
			put(76+4*i, uint32(i))
		}
	}
	return out
}

// nodes returns the directory entries, starting with the root. The children of each storage form a linked list.
func (b cfbBuilder) nodes() []cfbNode {
	nodes := []cfbNode{{name: "Root Entry", storage: true, child: noEntry, next: noEntry}}
	index := map[string]int{"": 0}
	var insert func(path string, storage bool) int
	insert = func(path string, storage bool) int {
		if i, ok := index[path]; ok {
			return i
		}
		dir, name := "", path
		if i := strings.LastIndexByte(path, '/'); i >= 0 {
			dir, name = path[:i], path[i+1:]
		}
		parent := insert(dir, true)
		i := len(nodes)
		nodes = append(nodes, cfbNode{name: name, path: path, storage: storage, child: noEntry, next: nodes[parent].child})
		nodes[parent].child, index[path] = uint32(i), i
		return i
	}
	var paths []string
	for path := range b.streams {
		paths = append(paths, path)
	}
	slices.Sort(paths)
	for _, path := range paths {
		insert(path, false)
	}
	return nodes
}

const noEntry = 0xFFFFFFFF

func (n cfbNode) bytes(id string) []byte {
	b := make([]byte, cfbEntrySize)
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

func sectorChain(from uint32, n int) (out []uint32) {
	for i := range n {
		out = append(out, from+uint32(i)+1)
	}
	if n > 0 {
		out[n-1] = 0xFFFFFFFE
	}
	return out
}

func encodeUint32s(n []uint32) string {
	var b []byte
	for _, v := range n {
		b = binary.LittleEndian.AppendUint32(b, v)
	}
	return string(b)
}

func pad(s string, align int) []byte {
	return append([]byte(s), make([]byte, (align-len(s)%align)%align)...)
}

// readStreams returns all streams of a compound file, keyed by path.
func readStreams(t testing.TB, content []byte) map[string]string {
	t.Helper()
	cf, err := parseCFB(content)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	var walk func(e *cfbEntry, path string)
	walk = func(e *cfbEntry, path string) {
		for _, child := range e.children {
			if child.isStorage {
				walk(child, path+child.name+"/")
				continue
			}
			b, err := io.ReadAll(cf.open(child))
			if err != nil {
				t.Errorf("%s%s: %v", path, child.name, err)
			}
			out[path+child.name] = string(b)
		}
	}
	walk(cf.root, "")
	return out
}

func TestStreamsOfAllSizesAreRead(t *testing.T) {
	want := map[string]string{
		"empty": "", "small": "x", "Deep/er/small": strings.Repeat("small ", 600),
		"large": strings.Repeat("large ", 10_000), "Deep/large": strings.Repeat("z", miniStreamCutoff),
		"beyond the header": strings.Repeat("seven.7", 9<<17), "z": strings.Repeat("last", 2000),
	}
	got := readStreams(t, cfbBuilder{streams: want}.bytes())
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
		original := readTestdata(t, name)
		want := readStreams(t, original)
		for _, count := range []int{44, 64, 72} { // offsets of the FAT, mini FAT and DIFAT sector counts
			for _, wrong := range []uint32{0, 1, 9, 0xFFFFFFFF} {
				damaged := bytes.Clone(original)
				binary.LittleEndian.PutUint32(damaged[count:], wrong)
				for path, text := range readStreams(t, damaged) {
					if text != want[path] {
						t.Errorf("%s: with %d at %d, %q has %d bytes, not %d", name, wrong, count, path, len(text), len(want[path]))
					}
				}
			}
		}
	}
}

// cfbEditor modifies the FAT and the directory entries of a file built by cfbBuilder.
type cfbEditor []byte

func (c cfbEditor) setNext(sector, to uint32) {
	binary.LittleEndian.PutUint32(c[512+4*sector:], to)
}

func (c cfbEditor) entry(t testing.TB, name string) []byte {
	t.Helper()
	off := bytes.Index(c, append([]byte(utf16String(name)), 0, 0))
	if off < 0 {
		t.Fatalf("there is no %s", name)
	}
	return c[off : off+cfbEntrySize]
}

func TestLoopsEndAndAreNeverClean(t *testing.T) {
	plain := withStreams(readStreams(t, readTestdata(t, "SampleSS.xls")), "", map[string]string{"Storage/one": "1", "Storage/two": "2"})
	damaged := "a.xls cannot be inspected: this Office document is damaged [unreadable-files]"
	for name, change := range map[string]func(c cfbEditor){
		"the workbook": func(c cfbEditor) {
			e := c.entry(t, "Workbook")
			start := binary.LittleEndian.Uint32(e[116:])
			c.setNext(start+3, start)
			binary.LittleEndian.PutUint32(e[120:], 0xFFFFFFF0)
		},
		"the directory": func(c cfbEditor) {
			start := binary.LittleEndian.Uint32(c[48:])
			c.setNext(start, start)
		},
		"a storage that lies in itself": func(c cfbEditor) {
			binary.LittleEndian.PutUint32(c.entry(t, "Storage")[76:], (uint32(bytes.Index(c, c.entry(t, "Storage")))-512*(1+binary.LittleEndian.Uint32(c[48:])))/cfbEntrySize)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := cfbEditor(cfbBuilder{streams: plain}.bytes())
			change(c)
			wantUnordered(t, "a.xls", c, damaged)
		})
	}
}

func TestTooManyStreamsAreNeverClean(t *testing.T) {
	streams := map[string]string{}
	for i := range maxCFBEntries + 1 {
		streams[u32(i+0x20000+0x41<<8)+"x"] = ""
	}
	wantUnordered(t, "a.doc", cfbBuilder{streams: streams}.bytes(), "a.doc cannot be inspected: it has more than 50000 streams [unreadable-files]")
	wantUnordered(t, "a.doc", cfbBuilder{streams: map[string]string{strings.Repeat("a/", maxStorageDepth+1) + "b": ""}}.bytes(),
		"a.doc cannot be inspected: its OLE storages are nested more than 50 levels deep [unreadable-files]")
}
