package scanner

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// milterConn stands between go-milter and a milter, and keeps the memory and time bounded that the
// library does not: it would make room for any length that it is told, keep all of a new body,
// and wait anew for each sign of life. The context of the whole conversation ends it instead.
//
// What is sent waits until an answer is read, so steps that the milter does not answer travel
// together.
type milterConn struct {
	net.Conn
	in  *bufio.Reader
	out *bufio.Writer

	head         []byte // of the packet that is being read: what of its first bytes is still to be given
	remaining    int64  // bytes of it behind those
	total        int64  // of all packets
	bodyReplaced bool   // the milter has sent a new body

	skippedEmptyBody bool // the last step was an empty body, of which the milter knows nothing
}

// Limits of a milter's answers.
const (
	maxPacketSize    = 1 << 20
	maxResponseBytes = 4 << 20 // bytes of all packets together, without those of a new body

	codeReplaceBody = 'b' // the code of a packet (SMFIR_REPLBODY)

	packetEmptyBody = "\x00\x00\x00\x01B" // a packet (SMFIC_BODY)
	packetContinue  = "\x00\x00\x00\x01c" // and its answer (SMFIR_CONTINUE)
)

func newMilterConn(c net.Conn) *milterConn {
	return &milterConn{Conn: c, in: bufio.NewReader(c), out: bufio.NewWriter(c)}
}

// Write leaves an empty body out: the library insists on one, and libmilter hangs up at it.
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

// nextPacket begins a packet: four bytes of length, one of code, and the rest.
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
	_ = c.out.Flush() // a last "quit", or nothing where the connection is broken
	return c.Conn.Close()
}
