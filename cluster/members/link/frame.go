package link

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// errFrame means that a peer has sent a malformed or oversized frame.
var errFrame = errors.New("the peer does not use the bsmtpd cluster protocol")

// writeFrame sends v as JSON, preceded by its length as four big-endian bytes.
func writeFrame(w io.Writer, v any, limit int) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if len(b) > limit {
		return fmt.Errorf("cluster frame too large: %d bytes (limit %d)", len(b), limit)
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(b)), uint32(len(b))), b...))
	return err
}

// readRawFrame returns the payload of one frame. It does not read past the frame.
func readRawFrame(r io.Reader, limit int) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n == 0 || int64(n) > int64(limit) {
		return nil, fmt.Errorf("%w: frame of %d bytes (limit %d)", errFrame, n, limit)
	}
	b := make([]byte, n)
	_, err := io.ReadFull(r, b)
	return b, err
}

func readFrame(r io.Reader, v any, limit int) error {
	b, err := readRawFrame(r, limit)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return errFrame
	}
	return nil
}
