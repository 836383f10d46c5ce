package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
)

// pptEncryptedToken stands in the stream "Current User" of an encrypted presentation ([MS-PPT] 2.3.2,
// learn.microsoft.com/en-us/openspecs/office_file_formats/ms-ppt).
const pptEncryptedToken = 0xF3D1C4DF

func (d *oleDocument) inspectCurrentUser(e *cfbEntry) error {
	var head [20]byte
	n, _ := io.ReadFull(d.cf.open(e), head[:])
	if n < len(head) || binary.LittleEndian.Uint32(head[12:]) != pptEncryptedToken {
		return nil
	}
	main := d.storage.find("PowerPoint Document")
	if main == nil {
		return errEncrypted
	}
	return d.inspectEncryptedPPT(main, int64(binary.LittleEndian.Uint32(head[16:])), pptDefaultPassword)
}

// inspectPowerPoint looks for the compound files in a presentation: its macros, and documents in it. Each is
// the content of a record (ExOleObjStg and VbaProjectStg, 2.10.34 there). They are searched for
// instead of listed, for the list may leave out what PowerPoint finds.
func (d *oleDocument) inspectPowerPoint(e *cfbEntry) error {
	v := d.cf.readerAt(e)
	const step = 64 << 10
	block := make([]byte, step+pptRecordHeaderSize+8)
	for from := int64(0); from < v.size; from += step {
		n, _ := v.ReadAt(block, from)
		d.ins.bytes += step
		if err := d.ins.checkLimits(); err != nil {
			return err
		}
		for off := 0; off < min(n, step); {
			i := bytes.Index(block[off:n], []byte("\x00\x11\x10"))
			if i < 0 {
				break
			}
			off += i + 3
			if start := off - 4; start >= 0 && start < step {
				if err := d.recordError(d.inspectPPTObject(v, from+int64(start), block[start:n])); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

const pptRecordHeaderSize = 8

// inspectPPTObject looks at what may be a record with a compound file.
func (d *oleDocument) inspectPPTObject(v io.ReaderAt, off int64, head []byte) error {
	if len(head) < pptRecordHeaderSize+6 {
		return nil
	}
	length, content := int64(binary.LittleEndian.Uint32(head[4:])), head[pptRecordHeaderSize:]
	var r io.Reader = io.NewSectionReader(v, off+pptRecordHeaderSize, length)
	switch {
	case head[0] == 0x10 && content[4] == 0x78: // packed, behind its length and two bytes of zlib
		r = lenientEOFReader{flate.NewReader(io.NewSectionReader(v, off+pptRecordHeaderSize+6, length-6))}
	case head[0] != 0 || !bytes.HasPrefix(content, []byte(cfbSignature[:4])):
		return nil
	}
	child := &file{parent: d.f, r: &meteredReader{d.ins, r}}
	defer d.ins.release(child)
	data, err := d.ins.readAll(child)
	if err != nil {
		return err
	}
	return d.inspectNestedOLE(data)
}

// lenientEOFReader reads what may end too early: PowerPoint for Mac leaves out the last bytes. If more is
// missing, what is inside tells.
type lenientEOFReader struct{ r io.Reader }

func (r lenientEOFReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	if err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	return n, err
}
