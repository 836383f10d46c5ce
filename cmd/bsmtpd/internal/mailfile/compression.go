package mailfile

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
	"github.com/ulikunitz/xz/lzma"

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
		d.r, err = xz.ReaderConfig{DictCap: maxWindowBytes}.NewReader(bufio.NewReader(file))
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
	_, dictionaryTooLarge := errors.AsType[*lzma.ErrDictSize](err)
	if dictionaryTooLarge || errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded) {
		err = errWindowTooLarge
	}
	return fmt.Errorf("cannot decompress the %s data: %v", d.format, err)
}
