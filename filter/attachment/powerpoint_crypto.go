package attachment

import (
	"bytes"
	"encoding/binary"
	"io"
	"maps"
	"slices"
)

// pptDefaultPassword is the password with which PowerPoint 2003 and 2007 encrypt write-protected presentations.
// They open without a prompt ([MS-OFFCRYPTO] 2.4.2.3).
const pptDefaultPassword = "/01Hannes Ruescher/01"

// Record types ([MS-PPT] 2.13.24) and limits for an encrypted presentation. Of these records, only recordOLEObject
// is encrypted.
const (
	recordUserEdit         = 0x0FF5 // describes one edit and points to the previous one
	recordPersistDirectory = 0x1772 // lists the offsets of the parts that an edit changed
	recordCryptSession     = 0x2F14
	recordOLEObject        = 0x1011
	maxPPTEdits            = 1000
	maxPPTParts            = 100_000
)

// encryptedPPT holds the state for reading an encrypted presentation.
type encryptedPPT struct {
	d              *oleDocument
	r              *cfbReaderAt
	offsets        map[uint32]int64 // offset of each part, by persist ID
	cryptSessionID uint32           // persist ID of the encryption parameters
}

// inspectEncryptedPPT decrypts and inspects a presentation. It returns errEncrypted if password is wrong.
// editOffset is the offset of the latest user edit record.
func (d *oleDocument) inspectEncryptedPPT(main *cfbEntry, editOffset int64, password string) error {
	p := &encryptedPPT{d: d, r: d.cf.readerAt(main), offsets: map[uint32]int64{}}
	if err := p.readPersistDirectory(editOffset); err != nil {
		return err
	}
	kind, cryptInfo := p.readRecord(p.offsets[p.cryptSessionID], 4096)
	cryptInfo = append([]byte{1, 0}, cryptInfo...) // add the prefix of an Excel FilePass record
	if kind != recordCryptSession || !verifyPassword(password, cryptInfo) {
		return errEncrypted
	}
	for _, n := range slices.Sorted(maps.Keys(p.offsets)) {
		if err := p.inspectPart(n, deriveBlockKey(password, cryptInfo, n)); err != nil {
			return err
		}
	}
	return d.ins.checkLimits()
}

// readRecord returns the type and up to limit bytes of the unencrypted record at off.
func (p *encryptedPPT) readRecord(off int64, limit uint32) (kind int, content []byte) {
	var head [pptRecordHeaderSize]byte
	if n, _ := p.r.ReadAt(head[:], off); n < len(head) {
		return 0, nil
	}
	content = make([]byte, min(binary.LittleEndian.Uint32(head[4:]), limit))
	n, _ := p.r.ReadAt(content, off+pptRecordHeaderSize)
	return int(binary.LittleEndian.Uint16(head[2:])), content[:n]
}

// readPersistDirectory fills p.offsets by following the edits from newest to oldest. The newest offset of each part
// is kept.
func (p *encryptedPPT) readPersistDirectory(editOffset int64) error {
	for range maxPPTEdits {
		kind, userEdit := p.readRecord(editOffset, 64)
		if kind != recordUserEdit || len(userEdit) < 28 {
			return errCorruptCFB
		}
		if p.cryptSessionID == 0 && len(userEdit) >= 32 {
			p.cryptSessionID = binary.LittleEndian.Uint32(userEdit[28:])
		}
		kind, list := p.readRecord(int64(binary.LittleEndian.Uint32(userEdit[12:])), 5*maxPPTParts)
		if kind != recordPersistDirectory {
			return errCorruptCFB
		}
		for len(list) >= 4 { // each entry has a first ID and a count, followed by that many offsets
			first, count := binary.LittleEndian.Uint32(list)&0xFFFFF, binary.LittleEndian.Uint32(list)>>20
			for list = list[4:]; count > 0 && len(list) >= 4; first, count, list = first+1, count-1, list[4:] {
				if _, ok := p.offsets[first]; !ok {
					p.offsets[first] = int64(binary.LittleEndian.Uint32(list))
				}
			}
		}
		if len(p.offsets) > maxPPTParts {
			return fileLimitError("it has too many parts")
		}
		prevOffset := int64(binary.LittleEndian.Uint32(userEdit[8:]))
		if prevOffset == 0 || prevOffset >= editOffset {
			return nil
		}
		editOffset = prevOffset
	}
	return fileLimitError("it has too many revisions")
}

// inspectPart decrypts and inspects part n, if it is an embedded object or the VBA project.
func (p *encryptedPPT) inspectPart(n uint32, key []byte) error {
	var head [pptRecordHeaderSize]byte
	if n, _ := p.r.ReadAt(head[:], p.offsets[n]); n < len(head) {
		return nil
	}
	plain := decryptRC4(key, head[:])
	if binary.LittleEndian.Uint16(plain[2:]) != recordOLEObject {
		return p.d.ins.checkLimits()
	}
	size := int64(binary.LittleEndian.Uint32(plain[4:])) + pptRecordHeaderSize
	child := &file{parent: p.d.f, r: &meteredReader{p.d.ins, io.NewSectionReader(p.r, p.offsets[n], size)}}
	defer p.d.ins.release(child)
	data, err := p.d.ins.readAll(child)
	if err != nil {
		return err
	}
	plain = decryptRC4(key, data)
	return p.d.recordError(p.d.inspectPPTObject(bytes.NewReader(plain), 0, plain))
}
