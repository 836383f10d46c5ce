package attachment

import (
	"encoding/binary"
	"hash/crc32"
	"strings"
	"testing"

	"bsmtpd/test/measure"
)

// rarBlock returns a RAR 5 block header (rarlab.com/technote.htm) followed by data.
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

// rarFile returns a file block. compression encodes the version, the solid flag, the method and the dictionary
// size.
func rarFile(name, data string, compression uint64, size int) string {
	fields := binary.AppendUvarint(nil, 0) // flags
	fields = binary.AppendUvarint(fields, uint64(size))
	fields = binary.AppendUvarint(fields, 0x20)
	fields = binary.AppendUvarint(fields, compression)
	fields = binary.AppendUvarint(fields, 0) // Windows
	fields = binary.AppendUvarint(fields, uint64(len(name)))
	return rarBlock(2, 2, string(fields)+name, data)
}

const (
	rarMagic        = "Rar!\x1A\x07\x01\x00"
	rarSingleVolume = "\x00" // archive flags of a single-volume archive
	rarMultiVolume  = "\x01" // archive flags of the first of several volumes
)

var rarEnd = rarBlock(5, 0, "\x00", "")

func TestAProgramInARARArchiveIsFound(t *testing.T) {
	r := rarMagic + rarBlock(1, 0, rarSingleVolume, "") + rarFile("photo.jpg", fakeJPEG(9000), 0, 9000) + rarFile("setup.exe", exe, 0, len(exe)) + rarEnd
	wantFindings(t, "a.rar", r, "a.rar › setup.exe"+programFinding)
	wantFindings(t, "a.zip", r, "a.zip › setup.exe"+programFinding)
	wantFindings(t, "cut.rar", r[:len(r)-len(rarEnd)], "cut.rar › setup.exe"+programFinding, "cut.rar cannot be inspected: it is truncated [unreadable-files]")
}

func TestMultiVolumeRARIsUnreadable(t *testing.T) {
	r := rarMagic + rarBlock(1, 0, rarMultiVolume, "") + rarFile("photo.jpg", fakeJPEG(9000), 0, 9000) + rarBlock(5, 0, "\x01", "")
	wantFindings(t, "a.part1.rar", r, "a.part1.rar cannot be inspected: it is part of a multi-volume RAR archive [unreadable-files]")
}

func TestRARBombsAreUnreadable(t *testing.T) {
	begin := rarMagic + rarBlock(1, 0, rarSingleVolume, "")
	const method3, dictionary4G = 3 << 7, 15 << 10
	for _, b := range []bomb{
		{"dictionary.rar", 16, begin + rarFile("a.txt", "xxxxxx", method3|dictionary4G, 1<<32) + rarEnd, "unpacking requires more than 64 MiB of memory"},
		{"size.rar", 370, begin + rarFile("a.txt", "xxxxxx", method3, 1<<32) + rarEnd, sizeLimitText},
		{"old.rar", 19, "RE~^" + strings.Repeat("x", 100), "it is a RAR 1.4 archive, an unsupported format"},
	} {
		cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
		measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
	}
}
