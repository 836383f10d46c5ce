package scanner

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"bsmtpd/host"
)

// clamd is a client for the INSTREAM command of the ClamAV daemon; see clamd(8). It uses one connection per
// message, so that a connection closed by a limit or a restart affects no other message.
type clamd struct {
	net     host.Net
	address string
}

var _ client = (*clamd)(nil)

func newClamd(h host.Net, cfg settings) client { return &clamd{h, cfg.Address} }

func (c *clamd) close() {}

const (
	chunkBytes       = 64 << 10 // bytes read and sent at a time
	maxClamdResponse = 4 << 10  // bytes
)

func (c *clamd) scan(ctx context.Context, _ *Envelope, m Message) (Result, error) {
	conn, err := dial(ctx, c.net, c.address)
	if err != nil {
		return Result{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	sendErr := sendInstream(conn, m)
	if errors.Is(sendErr, errMessageRead) {
		return Result{}, sendErr
	}
	// At its size limit, clamd responds and closes the connection in mid-stream, so read the response even if
	// sending failed.
	response, err := readClamdResponse(conn)
	if err != nil {
		return Result{}, errors.Join(sendErr, err)
	}
	return parseClamdResponse(response)
}

// version returns the response to VERSION, such as "ClamAV 1.0.1/27000/Mon Aug 14 07:34:19 2023". It names the version
// of the official signatures.
func (c *clamd) version(ctx context.Context) (string, error) {
	conn, err := dial(ctx, c.net, c.address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.WriteString(conn, "zVERSION\x00"); err != nil {
		return "", err
	}
	response, err := readClamdResponse(conn)
	return sanitize(response), err
}

// clamdMailMarker precedes each message. clamd decodes attachments only in a stream that it recognizes as mail, which
// otherwise depends on the sender's first headers. The line is constant, so that clamd's cache serves a retry.
const clamdMailMarker = "Received: by bsmtpd\r\n"

// sendInstream sends the INSTREAM command and the message as length-prefixed chunks, terminated by a chunk of
// length 0.
func sendInstream(conn net.Conn, m Message) error {
	const lengthBytes = 4
	buf := make([]byte, min(m.Size+64, chunkBytes)) // a small message is sent in one write
	n := copy(buf, "zINSTREAM\x00")
	for r := io.MultiReader(strings.NewReader(clamdMailMarker), m.newReader()); ; n = 0 {
		k, err := io.ReadFull(r, buf[n+lengthBytes:len(buf)-lengthBytes])
		last := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !last {
			return err
		}
		if k > 0 {
			binary.BigEndian.PutUint32(buf[n:], uint32(k))
			n += lengthBytes + k
		}
		if last {
			n += copy(buf[n:], make([]byte, lengthBytes))
		}
		if _, err := conn.Write(buf[:n]); err != nil || last {
			return err
		}
	}
}

// readClamdResponse reads a NUL-terminated response.
func readClamdResponse(r io.Reader) (string, error) {
	buf := make([]byte, 0, maxClamdResponse)
	for len(buf) < maxClamdResponse {
		n, err := r.Read(buf[len(buf):maxClamdResponse])
		buf = buf[:len(buf)+n]
		if i := bytes.IndexByte(buf, 0); i >= 0 {
			return string(buf[:i]), nil
		}
		if err != nil {
			return "", fmt.Errorf("clamd closed the connection without a response: %w", err)
		}
	}
	return "", fmt.Errorf("unterminated clamd response: %q", buf[:40])
}

// Prefixes of the names of ClamAV's detections.
const (
	// clamdLimits mean that part of the message was not scanned.
	clamdLimits = "Heuristics.Limits.Exceeded Heuristics.Email.ExceedsMax Heuristics.XZ.DicSizeLimit"

	// clamdSuspicions also occur in legitimate mail: encryption, macros, malformed files, possible phishing, personal
	// data and potentially unwanted applications. New versions of ClamAV add more of them.
	clamdSuspicions = "Heuristics. PUA."

	// clamdHeuristicViruses are the exceptions: malware that ClamAV detects by algorithm, such as Heuristics.W32.Parite.B.
	clamdHeuristicViruses = "Heuristics.W32. Heuristics.Worm. Heuristics.Trojan. Heuristics.Exploit."
)

// hasAnyPrefix reports whether name starts with one of the prefixes, which are separated by white space.
func hasAnyPrefix(name, prefixes string) bool {
	for prefix := range strings.FieldsSeq(prefixes) {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// parseClamdResponse parses "stream: OK", "stream: NAME FOUND" and "TEXT ERROR".
func parseClamdResponse(response string) (Result, error) {
	text := strings.TrimPrefix(response, "stream: ")
	name, found := strings.CutSuffix(text, " FOUND")
	switch {
	case text == "OK":
		return Result{}, nil
	case found && hasAnyPrefix(name, clamdLimits), strings.HasPrefix(text, "INSTREAM size limit exceeded"):
		return Result{}, scanErrorf(TooLarge, "clamd scan limit reached: %s; see max_message", text)
	case found && hasAnyPrefix(name, clamdSuspicions) && !hasAnyPrefix(name, clamdHeuristicViruses):
		return Result{Heuristic: sanitize(name)}, nil
	case found && name != "":
		return Result{Virus: sanitize(name)}, nil
	}
	return Result{}, fmt.Errorf("clamd returned %q", sanitize(response))
}
