package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"regexp"
)

// NewMessageDecoder is like NewDecoder for a saved message. It removes what mail clients add around the message. It
// returns an error with advice if the file is in a format that does not contain the message's source.
func NewMessageDecoder(file io.Reader) (io.Reader, error) {
	in := bufio.NewReaderSize(file, 32<<10)
	head, _ := in.Peek(len(`{\rtf`)) // the longest signature
	if err := rejectNonMessage(head); err != nil {
		return nil, err
	}
	in = bufio.NewReaderSize(NewDecoder(in), 32<<10)
	head, err := in.Peek(maxPrefixBytes)
	if err != nil && err != io.EOF {
		return io.MultiReader(in, errReader{err}), nil
	}
	if match := emlxPattern.FindSubmatch(head); match != nil {
		in.Discard(len(match[1]))
		return &emlxReader{in: in}, nil
	}
	in.Discard(len(outlookTitlePattern.Find(head)))
	return in, nil
}

// maxPlistBytes limits the size of the property list at the end of an .emlx file.
const maxPlistBytes = 16 << 10

// emlxReader reads the message in an .emlx file, without the property list after it. It does not rely on the size in
// the first line, which is wrong once the line endings have been converted.
type emlxReader struct {
	in   *bufio.Reader // buffers more than maxPlistBytes
	tail io.Reader     // the end of the message, once the end of the file has been seen
}

func (r *emlxReader) Read(p []byte) (int, error) {
	if r.tail != nil {
		return r.tail.Read(p)
	}
	if r.in.Buffered() <= maxPlistBytes {
		rest, err := r.in.Peek(r.in.Size())
		if err != nil && err != io.EOF {
			return 0, err
		}
		if err == io.EOF {
			if i := bytes.LastIndex(rest, []byte("<?xml")); i >= 0 && bytes.Contains(rest[i:], []byte("<plist")) {
				rest = rest[:i]
			}
			r.tail = bytes.NewReader(rest)
			return r.tail.Read(p)
		}
	}
	return r.in.Read(p[:min(len(p), r.in.Buffered()-maxPlistBytes)])
}

// rejectNonMessage returns an error if head is the start of a format in which users save or print mail.
func rejectNonMessage(head []byte) error {
	const advice = "save the message itself as .eml, or copy its source (\"view source\", \"show original\") into a text file"
	for _, format := range []struct{ magic, reason string }{
		{outlookMagic, "Outlook .msg files are not supported; forward the message as an attachment to webmail and save that as .eml, " +
			"or copy its \"Internet headers\" (File > Properties) into a text file"},
		{"!BDN", "Outlook .pst files are not supported; convert the file to mbox first, for example with readpst"},
		{"%PDF", "the file is a PDF, which lacks the message's headers; " + advice},
		{`{\rtf`, "the file is an RTF document, which lacks the message's headers; " + advice},
		{"PK\x03\x04", "the file is a ZIP archive or an Office document; unpack the archive, or " + advice},
	} {
		if bytes.HasPrefix(head, []byte(format.magic)) {
			return errors.New(format.reason)
		}
	}
	return rejectBinary(head)
}

// maxPrefixBytes limits how much of a file is examined for its format.
const maxPrefixBytes = 256

// outlookMagic is the signature of an OLE compound file.
const outlookMagic = "\xd0\xcf\x11\xe0"

var (
	// An .emlx file has the size of the message, the message, and a property list.
	emlxPattern         = regexp.MustCompile(`^(\s*[0-9]{1,18}[ \t]*\n)[!-9;-~]+[: ]`)
	outlookTitlePattern = regexp.MustCompile(`^\s*Microsoft.Mail.Internet.Headers[^\n:]*\n`)
)
