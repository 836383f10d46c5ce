package attachment

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
)

// makeISO returns a CD image with all files in the directory "docs". If joliet is set, it also has long names.
func makeISO(joliet bool, files ...testFile) string {
	image := make([]byte, 20*isoSectorSize)
	put := func(sector int, content string) { copy(image[sector*isoSectorSize:], content) }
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
		sector = len(image) / isoSectorSize
		image = append(image, content...)
		image = append(image, make([]byte, (isoSectorSize-len(image)%isoSectorSize)%isoSectorSize)...)
		return sector
	}
	var sectors []int
	for _, f := range files {
		sectors = append(sectors, add(f.content))
	}
	tree := func(encodeName func(string) string) string {
		folder := record("\x00", 0, 0, 2) + record("\x01", 0, 0, 2)
		for i, f := range files {
			folder += record(encodeName(f.name), sectors[i], len(f.content), 0)
		}
		root := record(encodeName("docs"), add(folder), isoSectorSize, 2)
		return record("\x00", add(root), isoSectorSize, 2)
	}
	put(16, "\x01CD001\x01"+strings.Repeat("\x00", 149)+tree(func(s string) string {
		base, ext := cutExt(strings.ToUpper(s))
		return base[:min(8, len(base))] + "." + strings.ToUpper(ext) + ";1"
	}))
	put(17, "\xFFCD001\x01")
	if joliet {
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
	files := []testFile{{"photo.jpg", fakeJPEG(9000)}, {"invoice 2026.exe", exe}}
	wantFindings(t, "invoice.iso", makeISO(false, files...), "invoice.iso › DOCS./INVOICE .EXE"+programFinding)
	wantFindings(t, "invoice.img", makeISO(true, files...), "invoice.img › docs/invoice 2026.exe"+programFinding)
	wantFindings(t, "invoice.dat", makeISO(true, files...), "invoice.dat › docs/invoice 2026.exe"+programFinding)
	wantFindings(t, "iso.zip", makeZip(t, testFile{"invoice.iso", makeISO(true, files...)}), "iso.zip › invoice.iso › docs/invoice 2026.exe"+programFinding)
	wantFindings(t, "photos.iso", makeISO(true, files[0]))
}

func TestUnsupportedDiskImagesAreUnreadable(t *testing.T) {
	empty := strings.Repeat("\x00", 512)
	wantFindings(t, "disk.vhd", strings.Repeat(empty, 100)+"conectix"+empty[8:], "disk.vhd cannot be inspected: VHD disk images are not supported [unreadable-files]")
	wantFindings(t, "disk.vhd", "conectix"+strings.Repeat(empty, 100), "disk.vhd cannot be inspected: it is a disk image (VHD), an unsupported format [unreadable-files]")
	wantFindings(t, "disk.img", "\xEB\x3C\x90MSDOS5.0"+empty[13:]+"\x55\xAA"+empty, "disk.img cannot be inspected: disk images are not supported [unreadable-files]")
	wantFindings(t, "disk.dat", strings.Repeat(empty, 100))
}

func FuzzISO(f *testing.F) {
	f.Add([]byte(makeISO(false, testFile{"a.txt", "text"}))[isoDescriptorOffset:])
	f.Add([]byte(makeISO(true, testFile{"a.txt", "text"}))[isoDescriptorOffset:])
	systemArea := make([]byte, isoDescriptorOffset)
	f.Fuzz(func(t *testing.T, data []byte) {
		inspectFuzzInput(t, "a.iso", append(systemArea[:isoDescriptorOffset:isoDescriptorOffset], data...), (*Inspector).inspectISO)
	})
}
