package scanner

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// wire stands between go-milter and a milter, and keeps the memory and time bounded that the
// library does not: it would make room for any length that it is told, keep all of a new body,
// and wait anew for each sign of life. The context of the whole conversation ends it instead.
//
// What is sent waits until an answer is read, so steps that the milter does not answer travel
// together.
type wire struct {
	net.Conn
	in  *bufio.Reader
	out *bufio.Writer

	head  []byte // of the packet that is being read: what of its first bytes is still to be given
	left  int64  // bytes of it behind those
	total int64  // of all packets
	body  bool   // the milter has sent a new body

	unsent bool // the last step was an empty body, of which the milter knows nothing
}

// Limits of a milter's answers.
const (
	maxPacket  = 1 << 20
	maxPackets = 4 << 20 // bytes of all packets together, without those of a new body

	newBody = 'b' // the code of a packet (SMFIR_REPLBODY)

	emptyBody = "\x00\x00\x00\x01B" // a packet (SMFIC_BODY)
	goOn      = "\x00\x00\x00\x01c" // and its answer (SMFIR_CONTINUE)
)

func newWire(c net.Conn) *wire {
	return &wire{Conn: c, in: bufio.NewReader(c), out: bufio.NewWriter(c)}
}

// Write leaves an empty body out: the library insists on one, and libmilter hangs up at it.
func (w *wire) Write(p []byte) (int, error) {
	if w.unsent = string(p) == emptyBody; w.unsent {
		return len(p), nil
	}
	return w.out.Write(p)
}

func (w *wire) Read(p []byte) (int, error) {
	for len(w.head) == 0 && w.left == 0 {
		if err := w.next(); err != nil {
			return 0, err
		}
	}
	if len(w.head) > 0 {
		n := copy(p, w.head)
		w.head = w.head[n:]
		return n, nil
	}
	n, err := w.in.Read(p[:min(int64(len(p)), w.left)])
	w.left -= int64(n)
	return n, err
}

// next begins a packet: four bytes of length, one of code, and the rest.
func (w *wire) next() error {
	if w.unsent {
		w.unsent, w.head = false, []byte(goOn)
		return nil
	}
	if err := w.out.Flush(); err != nil {
		return err
	}
	head := make([]byte, 5)
	if _, err := io.ReadFull(w.in, head); err != nil {
		return err
	}
	length := int64(binary.BigEndian.Uint32(head))
	if length == 0 || length > maxPacket {
		return fmt.Errorf("invalid packet length of %d bytes", length)
	}
	if head[4] == newBody {
		w.body = true
		_, err := io.CopyN(io.Discard, w.in, length-1)
		return err
	}
	if w.total += int64(len(head)) + length; w.total > maxPackets {
		return fmt.Errorf("responses exceed %d bytes", maxPackets)
	}
	w.head, w.left = head, length-1
	return nil
}

func (w *wire) Close() error {
	_ = w.out.Flush() // a last "quit", or nothing where the connection is broken
	return w.Conn.Close()
}
