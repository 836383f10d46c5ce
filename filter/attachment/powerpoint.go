package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
)

// pptEncryptedToken is the header token in the "Current User" stream of an encrypted presentation ([MS-PPT] 2.3.2,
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

// inspectPowerPoint inspects the compound files in a presentation, which hold its macros and embedded documents.
// Each is the content of an ExOleObjStg or VbaProjectStg record ([MS-PPT] 2.10.34). It scans the stream for these
// records, because the presentation's own list may omit records that PowerPoint still finds.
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

// inspectPPTObject inspects the candidate record at offset off, if it contains a compound file. head is the start
// of the record.
func (d *oleDocument) inspectPPTObject(v io.ReaderAt, off int64, head []byte) error {
	if len(head) < pptRecordHeaderSize+6 {
		return nil
	}
	length, content := int64(binary.LittleEndian.Uint32(head[4:])), head[pptRecordHeaderSize:]
	var r io.Reader = io.NewSectionReader(v, off+pptRecordHeaderSize, length)
	switch {
	case head[0] == 0x10 && content[4] == 0x78: // compressed: skip the length and the 2-byte zlib header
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

// lenientEOFReader treats an unexpected EOF as the regular end, because PowerPoint for Mac omits the last bytes of
// compressed data. If more is missing, parsing the content detects it.
type lenientEOFReader struct{ r io.Reader }

func (r lenientEOFReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	if err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	return n, err
}
