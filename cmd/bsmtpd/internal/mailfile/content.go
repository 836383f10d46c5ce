package mailfile

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

var errTooLarge = fmt.Errorf("the message exceeds the size limit of %s", mail.Size(folders.MaxImportBytes))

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

// readMessageFile reads a Maildir file of the given size, and decompresses it if Dovecot's zlib plugin wrote it.
func readMessageFile(file io.Reader, size int64) (_ []byte, err error) {
	if size > folders.MaxImportBytes {
		return nil, errTooLarge
	}
	buffered := bufio.NewReader(file)
	head, _ := buffered.Peek(magicBytes) // an error recurs below
	var r io.Reader = buffered
	format := compression(head)
	switch format {
	case "":
	case "gzip":
		r, err = gzip.NewReader(r)
	case "bzip2":
		r = bzip2.NewReader(r)
	case "xz":
		r, err = xz.NewReader(r)
	case "zstd":
		var d *zstd.Decoder
		if d, err = zstd.NewReader(r, zstd.WithDecoderConcurrency(1)); err == nil {
			defer d.Close()
		}
		r = d
	default:
		return nil, fmt.Errorf("the file is in Dovecot's %s format; make a plain copy of the mailbox with \"doveadm backup\"", format)
	}
	data := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if err == nil {
		_, err = data.ReadFrom(io.LimitReader(r, folders.MaxImportBytes+1))
	}
	if err != nil && format != "" {
		return nil, errors.New("cannot decompress the " + format + " data: " + err.Error())
	}
	if err != nil {
		return nil, err
	}
	return normalize(data.Bytes())
}

// normalize converts bare LF to CRLF and NUL to 0x80, as Dovecot and bsmtpd do when they serve a message.
func normalize(data []byte) ([]byte, error) {
	size := len(data) + bytes.Count(data, []byte("\n")) - bytes.Count(data, []byte("\r\n"))
	if size > folders.MaxImportBytes {
		return nil, errTooLarge
	}
	out := make([]byte, 0, size)
	for line := range bytes.Lines(data) {
		if text, ok := bytes.CutSuffix(line, []byte("\n")); ok && !bytes.HasSuffix(text, []byte("\r")) {
			out = append(append(out, text...), "\r\n"...)
		} else {
			out = append(out, line...)
		}
	}
	for rest := out; ; {
		i := bytes.IndexByte(rest, 0)
		if i < 0 {
			return out, nil
		}
		rest[i], rest = 0x80, rest[i+1:]
	}
}

// toLF is the inverse of normalize for line endings. It keeps a CRLF that follows a CR, which would otherwise be
// lost.
func toLF(data []byte) []byte {
	out := make([]byte, 0, len(data))
	for line := range bytes.Lines(data) {
		if text, ok := bytes.CutSuffix(line, []byte("\r\n")); ok && !bytes.HasSuffix(text, []byte("\r")) {
			out = append(append(out, text...), '\n')
		} else {
			out = append(out, line...)
		}
	}
	return out
}

// describe returns the size, digest and X-UIDL header of a normalized message.
func describe(data []byte) content {
	c := content{Size: int64(len(data)), SHA256: sha256.Sum256(data)}
	for name, field := range headerFields(data) {
		if name == "x-uidl" && c.xuidl == "" {
			c.xuidl = fieldValue(field)
		}
	}
	return c
}

func isBlank(line []byte) bool { return string(line) == "\n" || string(line) == "\r\n" }

// headerFields yields the lowercase name and the raw text of each header field, including its continuation lines.
// The fields are contiguous from the start of data.
func headerFields(data []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		start, end := 0, 0
		flush := func() bool {
			field := data[start:end]
			start = end
			name, _, _ := bytes.Cut(field[:min(len(field), maxFieldNameBytes)], []byte(":"))
			return len(field) == 0 || yield(strings.ToLower(string(name)), field)
		}
		for line := range bytes.Lines(data) {
			if isBlank(line) {
				break
			}
			if line[0] != ' ' && line[0] != '\t' && !flush() {
				return
			}
			end += len(line)
		}
		flush()
	}
}

// maxFieldNameBytes is longer than every header name that this package looks for.
const maxFieldNameBytes = 32

func fieldValue(field []byte) string {
	_, value, _ := bytes.Cut(field, []byte(":"))
	return string(bytes.TrimSpace(value))
}
