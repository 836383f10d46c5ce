package scanner

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// milterConn wraps the connection between go-milter and a milter to bound memory and time. The library alone would
// allocate any announced packet length, buffer a whole replacement body, and restart its timeout on each progress
// packet. The scan's context limits the total time instead.
//
// Writes are buffered until a response is read, so steps that the milter does not respond to are sent together.
type milterConn struct {
	net.Conn
	in  *bufio.Reader
	out *bufio.Writer

	head         []byte // unread part of the current packet's length and code
	remaining    int64  // unread bytes of the current packet's data
	total        int64  // bytes received, counted toward maxResponseBytes
	bodyReplaced bool   // the milter sent a replacement body, which was discarded

	skippedEmptyBody bool // Write dropped an empty body packet, so Read must fake the response
}

// Limits on a milter's responses, and protocol constants.
const (
	maxPacketSize    = 1 << 20
	maxResponseBytes = 4 << 20 // total of all packets, excluding a replacement body

	codeReplaceBody = 'b' // SMFIR_REPLBODY

	packetEmptyBody = "\x00\x00\x00\x01B" // SMFIC_BODY without data
	packetContinue  = "\x00\x00\x00\x01c" // SMFIR_CONTINUE
)

func newMilterConn(c net.Conn) *milterConn {
	return &milterConn{Conn: c, in: bufio.NewReader(c), out: bufio.NewWriter(c)}
}

// Write buffers p, but drops an empty body packet. The library requires one for an empty body, and libmilter
// disconnects on receiving it.
func (c *milterConn) Write(p []byte) (int, error) {
	if c.skippedEmptyBody = string(p) == packetEmptyBody; c.skippedEmptyBody {
		return len(p), nil
	}
	return c.out.Write(p)
}

func (c *milterConn) Read(p []byte) (int, error) {
	for len(c.head) == 0 && c.remaining == 0 {
		if err := c.nextPacket(); err != nil {
			return 0, err
		}
	}
	if len(c.head) > 0 {
		n := copy(p, c.head)
		c.head = c.head[n:]
		return n, nil
	}
	n, err := c.in.Read(p[:min(int64(len(p)), c.remaining)])
	c.remaining -= int64(n)
	return n, err
}

// nextPacket flushes pending writes and reads the header of the next packet: a four-byte length and a one-byte
// code. It discards packets of a replacement body.
func (c *milterConn) nextPacket() error {
	if c.skippedEmptyBody {
		c.skippedEmptyBody, c.head = false, []byte(packetContinue)
		return nil
	}
	if err := c.out.Flush(); err != nil {
		return err
	}
	head := make([]byte, 5)
	if _, err := io.ReadFull(c.in, head); err != nil {
		return err
	}
	length := int64(binary.BigEndian.Uint32(head))
	if length == 0 || length > maxPacketSize {
		return fmt.Errorf("invalid packet length of %d bytes", length)
	}
	if head[4] == codeReplaceBody {
		c.bodyReplaced = true
		_, err := io.CopyN(io.Discard, c.in, length-1)
		return err
	}
	if c.total += int64(len(head)) + length; c.total > maxResponseBytes {
		return fmt.Errorf("responses exceed %d bytes", maxResponseBytes)
	}
	c.head, c.remaining = head, length-1
	return nil
}

func (c *milterConn) Close() error {
	_ = c.out.Flush() // sends the final quit command, unless the connection is broken
	return c.Conn.Close()
}
