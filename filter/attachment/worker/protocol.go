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

// The server and a worker exchange frames. A frame has a one-byte type, a three-byte payload length and the
// payload. The worker starts with a hello frame. For each file, the server sends a header, the content in chunks
// and an end frame, and the worker replies with a result.
const (
	frameHello     = 'H' // carries a hello
	frameFile      = 'F' // carries a fileHeader
	frameChunk     = 'P'
	frameEnd       = 'E'
	frameReadError = 'B' // replaces frameEnd if the server could not read the whole file
	frameResult    = 'A' // carries a fileResult
)

const (
	frameHeaderSize = 4
	maxChunkSize    = 64 << 10
	maxJSONSize     = 1 << 20 // limit on a JSON payload, in bytes
)

// hello is the first message that a worker sends.
type hello struct {
	SandboxFailures []string `json:"refused"` // sandbox restrictions that the system refused to apply
}

// fileHeader is the metadata that precedes the content of a file.
type fileHeader struct {
	attachment.Attachment
	Size  int64 `json:"size"`
	First bool  `json:"first"` // the file is the first of its message
}

// fileResult is a worker's reply for one file.
type fileResult struct {
	Findings   []attachment.Finding `json:"found"`
	CPUTime    int64                `json:"spent"`  // CPU time used for the message so far, in nanoseconds
	PeakMemory int64                `json:"memory"` // peak memory use for the message, in bytes
	ExitReason string               `json:"ends"`   // why the worker is exiting; empty if it continues
}

// putFrameHeader writes to b the header of a frame with an n-byte payload.
func putFrameHeader(b []byte, kind byte, n int) {
	binary.LittleEndian.PutUint32(b, uint32(kind)|uint32(n)<<8)
}

// readFrameHeader reads a frame header, using b as a buffer, and returns the frame type and payload length.
func readFrameHeader(r io.Reader, b []byte) (kind byte, n int, err error) {
	if _, err := io.ReadFull(r, b[:frameHeaderSize]); err != nil {
		return 0, 0, err
	}
	head := binary.LittleEndian.Uint32(b)
	return byte(head), int(head >> 8), nil
}

// writeJSON writes a frame with v as its JSON payload.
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

// readJSON reads a frame, which must be of the given kind, and decodes its JSON payload into v.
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

// writeContent writes content as chunk frames followed by an end frame. buf must be large enough for maxChunkSize
// bytes and two frame headers.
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

// errIncomplete is returned by contentReader if the server could not read the whole file.
var errIncomplete = errors.New("cannot read the entire file")

// contentReader reads the content of one file from its frames, in the worker.
type contentReader struct {
	r         io.Reader
	head      [frameHeaderSize]byte
	remaining int   // unread bytes of the current chunk
	err       error // returned after the last chunk: io.EOF, errIncomplete or errDisconnected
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

// errDisconnected indicates that reading from the server failed or produced an unexpected frame.
var errDisconnected = errors.New("lost connection to the server process")

// Limits on the file names sent to a worker. A long name keeps nameEndLen bytes at each end, because the middle
// matters least.
const (
	maxNames   = 16
	nameEndLen = 1 << 10
)

// truncateAttachment limits the number and length of the strings in a, for use in a fileHeader.
func truncateAttachment(a attachment.Attachment) attachment.Attachment {
	out := attachment.Attachment{Type: truncateMiddle(a.Type), Returned: a.Returned}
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
