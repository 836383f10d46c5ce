package attachment

import (
	"encoding/binary"
	"hash/crc32"
	"strings"
	"testing"
)

// rarBlock is a header of RAR 5 (rarlab.com/technote.htm) and what follows it.
func rarBlock(kind, flags uint64, fields, data string) string {
	body := binary.AppendUvarint(nil, kind)
	body = binary.AppendUvarint(body, flags)
	if flags&2 != 0 {
		body = binary.AppendUvarint(body, uint64(len(data)))
	}
	body = append(body, fields...)
	sized := append(binary.AppendUvarint(nil, uint64(len(body))), body...)
	return string(binary.LittleEndian.AppendUint32(nil, crc32.ChecksumIEEE(sized))) + string(sized) + data
}

// rarFile is one that is packed as how says: version, solid, method, dictionary.
func rarFile(name, data string, how uint64, size int) string {
	fields := binary.AppendUvarint(nil, 0) // flags
	fields = binary.AppendUvarint(fields, uint64(size))
	fields = binary.AppendUvarint(fields, 0x20)
	fields = binary.AppendUvarint(fields, how)
	fields = binary.AppendUvarint(fields, 0) // Windows
	fields = binary.AppendUvarint(fields, uint64(len(name)))
	return rarBlock(2, 2, string(fields)+name, data)
}

const (
	rarBegin = "Rar!\x1A\x07\x01\x00"
	rarOne   = "\x00" // an archive in one file
	rarPart  = "\x01" // the first of several
)

var rarEnd = rarBlock(5, 0, "\x00", "")

func TestAProgramInARARArchiveIsFound(t *testing.T) {
	r := rarBegin + rarBlock(1, 0, rarOne, "") + rarFile("photo.jpg", photo(9000), 0, 9000) + rarFile("setup.exe", exe, 0, len(exe)) + rarEnd
	finds(t, "a.rar", r, "a.rar › setup.exe"+isProgram)
	finds(t, "a.zip", r, "a.zip › setup.exe"+isProgram)
	finds(t, "cut.rar", r[:len(r)-len(rarEnd)], "cut.rar › setup.exe"+isProgram, "cut.rar cannot be inspected: it is truncated [unreadable-files]")
}

func TestPartsOfARARArchiveAreClosed(t *testing.T) {
	r := rarBegin + rarBlock(1, 0, rarPart, "") + rarFile("photo.jpg", photo(9000), 0, 9000) + rarBlock(5, 0, "\x01", "")
	finds(t, "a.part1.rar", r, "a.part1.rar cannot be inspected: it is part of a multi-volume RAR archive [unreadable-files]")
}

func TestRARBombsAreClosed(t *testing.T) {
	begin := rarBegin + rarBlock(1, 0, rarOne, "")
	const method3, dictionary4G = 3 << 7, 15 << 10
	bursts(t, "dictionary.rar", begin+rarFile("a.txt", "xxxxxx", method3|dictionary4G, 1<<32)+rarEnd, "unpacking requires more than 64 MiB of memory")
	bursts(t, "size.rar", begin+rarFile("a.txt", "xxxxxx", method3, 1<<32)+rarEnd, burst)
	bursts(t, "old.rar", "RE~^"+strings.Repeat("x", 100), "it is a RAR 1.4 archive, an unsupported format")
}
