package attachment

import (
	"encoding/binary"
	"io"
)

// inspectWord looks at the head of a Word document ([MS-DOC] 2.5.1). Its VBA macros stand in a storage.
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
	word97Version       = 0xC1  // version of Word 97
	word6CommandsOffset = 0x118 // where the head of Word 6 and 95 tells where the commands stand, and their length
)

// inspectWordBasic finds the macros of Word 6 and 95, which are listed among the commands of a document:
// 0xFF, then lists that begin with their kind and length. That of macros is the first, and of kind 1
// (as github.com/Cisco-Talos/clamav reads them, libclamav/vba_extract.c).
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
	if n, _ := io.ReadFull(r, list); n < 2 { // an empty list has two
		return errCorruptCFB
	}
	if n := int(binary.LittleEndian.Uint16(list[2:])); list[0] == 0xFF && list[1] == 1 && n > 0 {
		d.macros.modules += n
		d.macros.unreadable = "a Word 6 or 95 macro"
	}
	return nil
}
