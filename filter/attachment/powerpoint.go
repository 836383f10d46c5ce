package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
)

// lockedToken stands in the stream "Current User" of an encrypted presentation ([MS-PPT] 2.3.2,
// learn.microsoft.com/en-us/openspecs/office_file_formats/ms-ppt).
const lockedToken = 0xF3D1C4DF

func (d *document) currentUser(e *entry) error {
	var head [20]byte
	n, _ := io.ReadFull(d.s.open(e), head[:])
	if n < len(head) || binary.LittleEndian.Uint32(head[12:]) != lockedToken {
		return nil
	}
	main := d.in.find("PowerPoint Document")
	if main == nil {
		return errEncrypted
	}
	return d.locked(main, int64(binary.LittleEndian.Uint32(head[16:])), slidesPassword)
}

// powerPoint looks for the compound files in a presentation: its macros, and documents in it. Each is
// the content of a record (ExOleObjStg and VbaProjectStg, 2.10.34 there). They are searched for
// instead of listed, for the list may leave out what PowerPoint finds.
func (d *document) powerPoint(e *entry) error {
	v := d.s.view(e)
	const step = 64 << 10
	block := make([]byte, step+recordHead+8)
	for from := int64(0); from < v.size; from += step {
		n, _ := v.ReadAt(block, from)
		d.l.bytes += step
		if err := d.l.room(); err != nil {
			return err
		}
		for at := 0; at < min(n, step); {
			i := bytes.Index(block[at:n], []byte("\x00\x11\x10"))
			if i < 0 {
				break
			}
			at += i + 3
			if start := at - 4; start >= 0 && start < step {
				if err := d.fails(d.object(v, from+int64(start), block[start:n])); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

const recordHead = 8

// object looks at what may be a record with a compound file.
func (d *document) object(v io.ReaderAt, at int64, head []byte) error {
	if len(head) < recordHead+6 {
		return nil
	}
	length, content := int64(binary.LittleEndian.Uint32(head[4:])), head[recordHead:]
	var r io.Reader = io.NewSectionReader(v, at+recordHead, length)
	switch {
	case head[0] == 0x10 && content[4] == 0x78: // packed, behind its length and two bytes of zlib
		r = cutOff{flate.NewReader(io.NewSectionReader(v, at+recordHead+6, length-6))}
	case head[0] != 0 || !bytes.HasPrefix(content, []byte(compoundHead[:4])):
		return nil
	}
	in := &file{in: d.f, r: &counted{d.l, r}}
	defer d.l.leave(in)
	all, err := d.l.all(in)
	if err != nil {
		return err
	}
	return d.compound(all)
}

// cutOff reads what may end too early: PowerPoint for Mac leaves out the last bytes. If more is
// missing, what is inside tells.
type cutOff struct{ r io.Reader }

func (c cutOff) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	if err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	return n, err
}
