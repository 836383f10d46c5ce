package mailfile

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"bsmtpd/mail"
)

// maxWindowBytes limits the history that a compressed file can make its decoder allocate. The highest levels of xz and
// zstd stay within it.
const maxWindowBytes = 128 << 20

var errWindowTooLarge = fmt.Errorf("it needs more than %s of memory; decompress the file first", mail.Size(maxWindowBytes))

// compression returns the name of the format of a compressed or encrypted file that starts with head, or "".
func compression(head []byte) string {
	for _, f := range [...]struct{ name, magic string }{
		{"gzip", "\x1f\x8b"}, {"zstd", "\x28\xb5\x2f\xfd"}, {"xz", "\xfd7zXZ\x00"},
		{"lz4", "Dovecot-LZ4\r*\x9b\xc5"}, {"mail_crypt", "CRYPTED\x03\x07"},
	} {
		if bytes.HasPrefix(head, []byte(f.magic)) {
			return f.name
		}
	}
	if len(head) >= 10 && string(head[:3]) == "BZh" && string(head[4:10]) == "1AY&SY" {
		return "bzip2"
	}
	return ""
}

// magicBytes is enough of a file for compression.
const magicBytes = 16

// decompress returns the content of a Maildir file, which Dovecot's zlib plugin may have compressed.
func decompress(file *io.SectionReader) (r io.Reader, err error) {
	head := make([]byte, magicBytes)
	n, _ := file.ReadAt(head, 0) // an error recurs when the message is read
	d := decompressor{format: compression(head[:n])}
	switch d.format {
	case "":
		return file, nil
	case "gzip":
		d.r, err = gzip.NewReader(file)
	case "bzip2":
		d.r = bzip2.NewReader(file)
	case "xz":
		if err = checkXZWindow(io.NewSectionReader(file, 0, file.Size())); err == nil {
			d.r, err = xz.NewReader(bufio.NewReader(file))
		}
	case "zstd": // without concurrency, the decoder does not have to be closed
		d.r, err = zstd.NewReader(file, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindowBytes))
	default:
		return nil, fmt.Errorf("the file is in Dovecot's %s format; make a plain copy of the mailbox with \"doveadm backup\"", d.format)
	}
	return d, d.explain(err)
}

// decompressor names the format in the errors of a decoder.
type decompressor struct {
	format string
	r      io.Reader
}

func (d decompressor) Read(p []byte) (int, error) {
	n, err := d.r.Read(p)
	if err == io.EOF {
		return n, err
	}
	return n, d.explain(err)
}

func (d decompressor) explain(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded) {
		err = errWindowTooLarge
	}
	return fmt.Errorf("cannot decompress the %s data: %v", d.format, err)
}

// checkXZWindow rejects an xz file in which a block declares a dictionary above maxWindowBytes, because package xz
// allocates any size. It finds block headers by their checksum. They start at multiples of four bytes, and end in the
// dictionary size and padding (tukaani.org/xz/xz-file-format.txt, sections 3.1 and 5.3.1).
func checkXZWindow(file io.Reader) error {
	const maxHeaderBytes = 1024
	for r := bufio.NewReader(file); ; r.Discard(4) {
		buf, err := r.Peek(maxHeaderBytes)
		if err != nil && err != io.EOF {
			return err
		}
		if len(buf) == 0 {
			return nil
		}
		n := 4 * int(buf[0])
		if n == 0 || n+4 > len(buf) || buf[1]&0x3f != 0 || crc32.ChecksumIEEE(buf[:n]) != binary.LittleEndian.Uint32(buf[n:]) {
			continue
		}
		header := bytes.TrimRight(buf[:n], "\x00")
		if code := header[len(header)-1]; code <= 40 && int64(2|code&1)<<(code/2+11) > maxWindowBytes {
			return errWindowTooLarge
		}
	}
}
