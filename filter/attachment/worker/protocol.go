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
	frameHello     = 'H' // hello
	frameFile      = 'F' // header
	frameChunk     = 'P'
	frameEnd       = 'E'
	frameReadError = 'B' // an end behind which there would be more, which could not be read
	frameResult    = 'A' // answer
)

const (
	frameHeaderSize = 4
	maxChunkSize    = 64 << 10
	maxJSONSize     = 1 << 20 // of JSON
)

// hello is what a cell says first.
type hello struct {
	SandboxFailures []string `json:"refused"` // of its confinement, by the system
}

// fileHeader is what is said of a file before its content.
type fileHeader struct {
	attachment.Attachment
	Size  int64 `json:"size"`
	First bool  `json:"first"` // of its message
}

// fileResult is what a cell says of a file.
type fileResult struct {
	Findings   []attachment.Finding `json:"found"`
	CPUTime    int64                `json:"spent"`  // processor time for the message up to here, in ns
	PeakMemory int64                `json:"memory"` // most that was used for it at a time, in bytes
	ExitReason string               `json:"ends"`   // why the cell opens nothing more, and ends; empty: it does not
}

// putFrameHeader makes the beginning of a frame with n bytes of content.
func putFrameHeader(b []byte, kind byte, n int) {
	binary.LittleEndian.PutUint32(b, uint32(kind)|uint32(n)<<8)
}

// readFrameHeader reads the beginning of a frame.
func readFrameHeader(r io.Reader, b []byte) (kind byte, n int, err error) {
	if _, err := io.ReadFull(r, b[:frameHeaderSize]); err != nil {
		return 0, 0, err
	}
	head := binary.LittleEndian.Uint32(b)
	return byte(head), int(head >> 8), nil
}

// writeJSON sends a frame with JSON.
func writeJSON(w io.Writer, kind byte, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if len(data) > maxJSONSize {
		return fmt.Errorf("frame of %d bytes is too long", len(data))
	}
	b := make([]byte, frameHeaderSize, frameHeaderSize+len(data))
	putFrameHeader(b, kind, len(data))
	_, err = w.Write(append(b, data...))
	return err
}

// readJSON reads a frame with JSON that must be of this kind.
func readJSON(r io.Reader, kind byte, v any) error {
	got, n, err := readFrameHeader(r, make([]byte, frameHeaderSize))
	if err != nil {
		return err
	}
	if got != kind || n > maxJSONSize {
		return fmt.Errorf("unexpected frame %q of %d bytes, expected %q", got, n, kind)
	}
	data := make([]byte, n)
	if _, err := io.ReadFull(r, data); err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}

// writeContent sends what a file has in it, and its end. buf has room for a head and maxChunkSize.
func writeContent(w io.Writer, content io.Reader, buf []byte) error {
	for {
		n, err := io.ReadFull(content, buf[frameHeaderSize:frameHeaderSize+maxChunkSize])
		putFrameHeader(buf, frameChunk, n)
		if err == nil {
			if _, err := w.Write(buf[:frameHeaderSize+n]); err != nil {
				return err
			}
			continue
		}
		end := byte(frameEnd)
		if err != io.EOF && !errors.Is(err, io.ErrUnexpectedEOF) {
			end = frameReadError
		}
		putFrameHeader(buf[frameHeaderSize+n:], end, 0)
		_, err = w.Write(buf[:frameHeaderSize+n+frameHeaderSize])
		return err
	}
}

// errIncomplete is what a cell meets where the server could not read on.
var errIncomplete = errors.New("cannot read the entire file")

// contentReader is a file as a cell reads it.
type contentReader struct {
	r         io.Reader
	head      [frameHeaderSize]byte
	remaining int   // of the piece
	err       error // behind it: io.EOF or errIncomplete, or why the server cannot be heard
}

// Read implements io.Reader.
func (c *contentReader) Read(b []byte) (int, error) {
	for c.remaining == 0 {
		if c.err != nil {
			return 0, c.err
		}
		kind, n, err := readFrameHeader(c.r, c.head[:])
		switch {
		case err != nil:
			c.err = errors.Join(errDisconnected, err)
		case kind == frameChunk:
			c.remaining = n
		case kind == frameEnd:
			c.err = io.EOF
		case kind == frameReadError:
			c.err = errIncomplete
		default:
			c.err = errDisconnected
		}
	}
	n, err := c.r.Read(b[:min(len(b), c.remaining)])
	if c.remaining -= n; err != nil {
		c.remaining, c.err = 0, errors.Join(errDisconnected, err)
	}
	return n, nil
}

// errDisconnected: what comes is no content of a file.
var errDisconnected = errors.New("lost connection to the server process")

// What is told of a file's names. Their ends say more than their middles.
const (
	maxNames   = 16
	nameEndLen = 1 << 10
)

// truncateAttachment bounds what a header says.
func truncateAttachment(a attachment.Attachment) attachment.Attachment {
	out := attachment.Attachment{Type: truncateMiddle(a.Type)}
	for _, name := range a.Names[:min(len(a.Names), maxNames)] {
		out.Names = append(out.Names, truncateMiddle(name))
	}
	return out
}

func truncateMiddle(s string) string {
	if len(s) > 2*nameEndLen {
		s = s[:nameEndLen] + s[len(s)-nameEndLen:]
	}
	return strings.ToValidUTF8(s, "?")
}
