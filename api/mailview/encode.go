package mailview

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"path"
	"strings"
	"unicode/utf8"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const (
	base64LineInput  = 57 // bytes that fill a line of 76 characters (RFC 2045 section 6.8)
	base64LineOutput = 78 // with CRLF
	encodedWordInput = 39 // bytes in an encoded-word, which then fits on a line after a parameter name
	maxExtension     = 20 // bytes of a file name extension that survive truncation
)

// MaxFileBytes returns the total size of the attachments that fit in a message of at most messageBytes. It leaves
// room for the header and the text.
func MaxFileBytes(messageBytes int64) int64 {
	n := (messageBytes - min(messageBytes/8, 1<<20)) / base64LineOutput * base64LineInput
	unit := int64(1 << 10)
	if n >= 4<<20 {
		unit = 1 << 20
	}
	return min(n/unit*unit, wire.MaxDraftFileBytes)
}

// CleanFileName returns the name under which a file is attached: one line of at most 255 bytes, without directory
// separators.
func CleanFileName(name string) string {
	name = separatorReplacer.Replace(sanitizeLine(name, len(name)))
	if len(name) > maxName {
		extension := mail.Truncate(path.Ext(name), maxExtension)
		name = mail.Truncate(name, maxName-len(extension)) + extension
	}
	return cmp.Or(name, "attachment")
}

// CleanFileType returns the content type under which a file is attached. Composite types other than message/rfc822
// become application/octet-stream, because they must not be encoded (RFC 2045 section 6.4) and a file must arrive
// unchanged.
func CleanFileType(contentType string) string {
	mediaType, _, err := mime.ParseMediaType(contentType)
	if top, _, ok := strings.Cut(mediaType, "/"); err != nil || !ok || top == "message" && mediaType != messageType || top == "multipart" || len(mediaType) > maxName {
		return binaryType
	}
	return mediaType
}

// encodeWords encodes any text as encoded-words (RFC 2047), one on each line. Unlike package mime, it also encodes
// ASCII text.
func encodeWords(text string) string {
	var words []string
	for text = sanitizeLine(text, len(text)); text != ""; {
		n := min(len(text), encodedWordInput)
		for n < len(text) && !utf8.RuneStart(text[n]) {
			n--
		}
		words, text = append(words, "=?utf-8?b?"+base64.StdEncoding.EncodeToString([]byte(text[:n]))+"?="), text[n:]
	}
	return strings.Join(words, "\r\n ")
}

// messageBuilder assembles a message from text in memory and files that are encoded on demand.
type messageBuilder struct {
	text    bytes.Buffer // written since the last file
	readers []io.Reader
	size    int64 // of readers
}

// addText adds the content header fields and the body of a text part.
func (w *messageBuilder) addText(text string) {
	w.text.WriteString("Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
	body := quotedprintable.NewWriter(&w.text) // writes to a bytes.Buffer cannot fail
	body.Write([]byte(strings.TrimRight(strings.ToValidUTF8(text, "\uFFFD"), "\r\n") + "\n"))
	body.Close()
}

// addFile adds the header and body of an attachment. The name is in both fields, because some mail clients do not
// read the encoding of RFC 2231. An attached message keeps its private header fields only in the author's copy.
func (w *messageBuilder) addFile(f wire.DraftFile, file *io.SectionReader, forAuthor bool) {
	content, size, encoding := io.Reader(io.NewSectionReader(file, 0, file.Size())), file.Size(), "base64"
	if isMessageFile(f) {
		if f.Type = binaryType; is7bitMessage(file) {
			f.Type, encoding = messageType, "7bit"
		}
		if !forAuthor {
			content, size = withoutPrivateFields(file)
		}
	}
	legacyName := strings.ReplaceAll(f.Name, `"`, `\"`)
	if !isPrintableASCII(f.Name) {
		legacyName = encodeWords(f.Name)
	}
	disposition := strings.Replace(mime.FormatMediaType("attachment", map[string]string{"filename": f.Name}), "; ", ";\r\n ", 1)
	fmt.Fprintf(&w.text, "Content-Type: %s;\r\n name=\"%s\"\r\nContent-Disposition: %s\r\nContent-Transfer-Encoding: %s\r\n\r\n", f.Type, legacyName, disposition, encoding)
	w.flush()
	if encoding == "base64" {
		content, size = &base64Reader{src: content, remaining: size}, (size+2)/3*4+(size+base64LineInput-1)/base64LineInput*2
	}
	w.readers, w.size = append(w.readers, content), w.size+size
}

func (w *messageBuilder) flush() {
	w.readers, w.size = append(w.readers, bytes.NewReader(w.text.Bytes())), w.size+int64(w.text.Len())
	w.text = bytes.Buffer{}
}

// finish returns the message and its size.
func (w *messageBuilder) finish() (io.Reader, int64) {
	w.flush()
	return io.MultiReader(w.readers...), w.size
}

// base64Reader reads a file as base64 lines. It fails if the file is shorter than expected.
type base64Reader struct {
	src       io.Reader
	remaining int64
	chunk     []byte
	lines     bytes.Buffer
}

func (r *base64Reader) Read(p []byte) (int, error) {
	if r.lines.Len() == 0 && r.remaining > 0 {
		if r.chunk == nil {
			r.chunk = make([]byte, min(r.remaining, 512*base64LineInput))
		}
		chunk := r.chunk[:min(r.remaining, int64(len(r.chunk)))]
		if _, err := io.ReadFull(r.src, chunk); err != nil {
			return 0, fmt.Errorf("read attachment: %v", err) // not wrapped, so that it cannot be taken for io.EOF
		}
		for r.remaining -= int64(len(chunk)); len(chunk) > 0; {
			n := min(len(chunk), base64LineInput)
			r.lines.Write(append(base64.StdEncoding.AppendEncode(r.lines.AvailableBuffer(), chunk[:n]), "\r\n"...))
			chunk = chunk[n:]
		}
	}
	return r.lines.Read(p)
}
