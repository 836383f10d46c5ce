package worker

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/filter/attachment"
)

// A cell and the server speak in frames: a byte that says what it is, three for the length of the
// content, the content. The cell begins with a hello. For each file it gets a header, its content
// in pieces, and its end; then it answers.
const (
	isHello  = 'H' // hello
	isFile   = 'F' // header
	isPiece  = 'P'
	isEnd    = 'E'
	isBroken = 'B' // an end behind which there would be more, which could not be read
	isAnswer = 'A' // answer
)

const (
	headSize  = 4
	maxPiece  = 64 << 10
	maxLetter = 1 << 20 // of JSON
)

// hello is what a cell says first.
type hello struct {
	Refused []string `json:"refused"` // of its confinement, by the system
}

// header is what is said of a file before its content.
type header struct {
	attachment.Attachment
	Size  int64 `json:"size"`
	First bool  `json:"first"` // of its message
}

// answer is what a cell says of a file.
type answer struct {
	Found  []attachment.Finding `json:"found"`
	Spent  int64                `json:"spent"`  // processor time for the message up to here, in ns
	Memory int64                `json:"memory"` // most that was used for it at a time, in bytes
	Ends   string               `json:"ends"`   // why the cell opens nothing more, and ends; empty: it does not
}

// putHead makes the beginning of a frame with n bytes of content.
func putHead(b []byte, kind byte, n int) {
	binary.LittleEndian.PutUint32(b, uint32(kind)|uint32(n)<<8)
}

// readHead reads the beginning of a frame.
func readHead(r io.Reader, b []byte) (kind byte, n int, err error) {
	if _, err := io.ReadFull(r, b[:headSize]); err != nil {
		return 0, 0, err
	}
	head := binary.LittleEndian.Uint32(b)
	return byte(head), int(head >> 8), nil
}

// sendLetter sends a frame with JSON.
func sendLetter(w io.Writer, kind byte, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if len(text) > maxLetter {
		return fmt.Errorf("frame of %d bytes is too long", len(text))
	}
	b := make([]byte, headSize, headSize+len(text))
	putHead(b, kind, len(text))
	_, err = w.Write(append(b, text...))
	return err
}

// readLetter reads a frame with JSON that must be of this kind.
func readLetter(r io.Reader, kind byte, v any) error {
	is, n, err := readHead(r, make([]byte, headSize))
	if err != nil {
		return err
	}
	if is != kind || n > maxLetter {
		return fmt.Errorf("unexpected frame %q of %d bytes, expected %q", is, n, kind)
	}
	text := make([]byte, n)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// sendContent sends what a file has in it, and its end. buf has room for a head and maxPiece.
func sendContent(w io.Writer, content io.Reader, buf []byte) error {
	for {
		n, err := io.ReadFull(content, buf[headSize:headSize+maxPiece])
		putHead(buf, isPiece, n)
		if err == nil {
			if _, err := w.Write(buf[:headSize+n]); err != nil {
				return err
			}
			continue
		}
		end := byte(isEnd)
		if err != io.EOF && !errors.Is(err, io.ErrUnexpectedEOF) {
			end = isBroken
		}
		putHead(buf[headSize+n:], end, 0)
		_, err = w.Write(buf[:headSize+n+headSize])
		return err
	}
}

// errBroken is what a cell meets where the server could not read on.
var errBroken = errors.New("cannot read the entire file")

// content is a file as a cell reads it.
type content struct {
	r    io.Reader
	head [headSize]byte
	left int   // of the piece
	err  error // behind it: io.EOF or errBroken, or why the server cannot be heard
}

// Read implements io.Reader.
func (c *content) Read(b []byte) (int, error) {
	for c.left == 0 {
		if c.err != nil {
			return 0, c.err
		}
		kind, n, err := readHead(c.r, c.head[:])
		switch {
		case err != nil:
			c.err = errors.Join(errLost, err)
		case kind == isPiece:
			c.left = n
		case kind == isEnd:
			c.err = io.EOF
		case kind == isBroken:
			c.err = errBroken
		default:
			c.err = errLost
		}
	}
	n, err := c.r.Read(b[:min(len(b), c.left)])
	if c.left -= n; err != nil {
		c.left, c.err = 0, errors.Join(errLost, err)
	}
	return n, nil
}

// errLost: what comes is no content of a file.
var errLost = errors.New("lost connection to the server process")

// What is told of a file's names. Their ends say more than their middles.
const (
	maxNames = 16
	halfName = 1 << 10
)

// short bounds what a header says.
func short(a attachment.Attachment) attachment.Attachment {
	out := attachment.Attachment{Type: cut(a.Type)}
	for _, name := range a.Names[:min(len(a.Names), maxNames)] {
		out.Names = append(out.Names, cut(name))
	}
	return out
}

func cut(s string) string {
	if len(s) > 2*halfName {
		s = s[:halfName] + s[len(s)-halfName:]
	}
	return strings.ToValidUTF8(s, "?")
}
