package attachment

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
)

// isoImage is one of a CD with all files in a folder "docs". long: it has long names as well.
func isoImage(long bool, files ...packed) string {
	image := make([]byte, 20*isoSector)
	put := func(sector int, content string) { copy(image[sector*isoSector:], content) }
	record := func(name string, sector, size int, folder byte) string {
		r := make([]byte, 33, 255)
		binary.LittleEndian.PutUint32(r[2:], uint32(sector))
		binary.LittleEndian.PutUint32(r[10:], uint32(size))
		r[25], r[32] = folder, byte(len(name))
		r = append(r, name...)
		if len(r)%2 != 0 {
			r = append(r, 0)
		}
		r[0] = byte(len(r))
		return string(r)
	}
	add := func(content string) (sector int) {
		sector = len(image) / isoSector
		image = append(image, content...)
		image = append(image, make([]byte, (isoSector-len(image)%isoSector)%isoSector)...)
		return sector
	}
	var at []int
	for _, f := range files {
		at = append(at, add(f.content))
	}
	tree := func(named func(string) string) string {
		folder := record("\x00", 0, 0, 2) + record("\x01", 0, 0, 2)
		for i, f := range files {
			folder += record(named(f.name), at[i], len(f.content), 0)
		}
		root := record(named("docs"), add(folder), isoSector, 2)
		return record("\x00", add(root), isoSector, 2)
	}
	put(16, "\x01CD001\x01"+strings.Repeat("\x00", 149)+tree(func(s string) string {
		base, ext := cutExt(strings.ToUpper(s))
		return base[:min(8, len(base))] + "." + strings.ToUpper(ext) + ";1"
	}))
	put(17, "\xFFCD001\x01")
	if long {
		put(17, "\x02CD001\x01"+strings.Repeat("\x00", 81)+"%/E"+strings.Repeat("\x00", 65)+tree(func(s string) (out string) {
			for _, u := range utf16.Encode([]rune(s)) {
				out += string(binary.BigEndian.AppendUint16(nil, u))
			}
			return out
		}))
		put(18, "\xFFCD001\x01")
	}
	return string(image)
}

func TestAProgramInACDImageIsFound(t *testing.T) {
	files := []packed{{"photo.jpg", photo(9000)}, {"invoice 2026.exe", exe}}
	finds(t, "invoice.iso", isoImage(false, files...), "invoice.iso › DOCS./INVOICE .EXE"+isProgram)
	finds(t, "invoice.img", isoImage(true, files...), "invoice.img › docs/invoice 2026.exe"+isProgram)
	finds(t, "invoice.dat", isoImage(true, files...), "invoice.dat › docs/invoice 2026.exe"+isProgram)
	finds(t, "iso.zip", zipped(t, packed{"invoice.iso", isoImage(true, files...)}), "iso.zip › invoice.iso › docs/invoice 2026.exe"+isProgram)
	finds(t, "photos.iso", isoImage(true, files[0]))
}

func TestDiskImagesThatNobodyOpensHereAreClosed(t *testing.T) {
	empty := strings.Repeat("\x00", 512)
	finds(t, "disk.vhd", strings.Repeat(empty, 100)+"conectix"+empty[8:], "disk.vhd cannot be inspected: VHD disk images are not supported [unreadable-files]")
	finds(t, "disk.vhd", "conectix"+strings.Repeat(empty, 100), "disk.vhd cannot be inspected: it is a disk image (VHD), an unsupported format [unreadable-files]")
	finds(t, "disk.img", "\xEB\x3C\x90MSDOS5.0"+empty[13:]+"\x55\xAA"+empty, "disk.img cannot be inspected: disk images are not supported [unreadable-files]")
	finds(t, "disk.dat", strings.Repeat(empty, 100))
}

func FuzzISO(f *testing.F) {
	f.Add([]byte(isoImage(false, packed{"a.txt", "text"}))[isoFirst:])
	f.Add([]byte(isoImage(true, packed{"a.txt", "text"}))[isoFirst:])
	begin := make([]byte, isoFirst)
	f.Fuzz(func(t *testing.T, data []byte) {
		opensAnything(t, "a.iso", append(begin[:isoFirst:isoFirst], data...), (*Look).iso)
	})
}
