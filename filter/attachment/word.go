package attachment

import (
	"encoding/binary"
	"io"
)

// inspectWord checks the header of a Word document ([MS-DOC] 2.5.1) for encryption and WordBasic macros. VBA macros
// are in a separate storage.
func (d *oleDocument) inspectWord(e *cfbEntry) error {
	head := make([]byte, word6CommandsOffset+8)
	n, _ := io.ReadFull(d.cf.open(e), head)
	if n < 12 {
		return errCorruptCFB
	}
	if binary.LittleEndian.Uint16(head[10:])&0x0100 != 0 {
		return errEncrypted
	}
	if binary.LittleEndian.Uint16(head[2:]) < word97Version && n == len(head) {
		return d.inspectWordBasic(e, head)
	}
	return nil
}

const (
	word97Version       = 0xC1  // file format version of Word 97
	word6CommandsOffset = 0x118 // location of the command table's offset and length in a Word 6 or 95 header
)

// inspectWordBasic counts the macros of a Word 6 or 95 document, which are listed in its command table. The table
// consists of 0xFF followed by lists, each starting with its type and length. The macro list comes first and has
// type 1. This follows libclamav/vba_extract.c in github.com/Cisco-Talos/clamav.
func (d *oleDocument) inspectWordBasic(e *cfbEntry, head []byte) error {
	off, size := int64(binary.LittleEndian.Uint32(head[word6CommandsOffset:])), binary.LittleEndian.Uint32(head[word6CommandsOffset+4:])
	if size == 0 {
		return nil
	}
	r := d.cf.open(e)
	if _, err := io.CopyN(io.Discard, r, off); err != nil {
		return err
	}
	list := make([]byte, 4)
	if n, _ := io.ReadFull(r, list); n < 2 { // even an empty table has two bytes
		return errCorruptCFB
	}
	if n := int(binary.LittleEndian.Uint16(list[2:])); list[0] == 0xFF && list[1] == 1 && n > 0 {
		d.macros.modules += n
		d.macros.unreadable = "a Word 6 or 95 macro"
	}
	return nil
}
