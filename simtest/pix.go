package simtest

import (
	"bytes"
	"io"
	"slices"
	"sync"
)

// pixFixup simulates the SMTP "fixup" of a Cisco PIX firewall. It searches each packet separately for the
// end-of-data marker, and loses a marker that spans two packets.
type pixFixup struct {
	r      io.Reader
	inData bool
	mu     sync.Mutex // guards inData
	// tail holds the last bytes of the message so far. Only the reading goroutine uses it.
	tail []byte
}

var endOfData = []byte("\r\n.\r\n")

func (f *pixFixup) setInData(on bool) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inData, f.tail = on, nil
}

func (f *pixFixup) Read(p []byte) (int, error) {
	for {
		n, err := f.r.Read(p)
		f.mu.Lock()
		on := f.inData
		f.mu.Unlock()
		if !on || n == 0 {
			return n, err
		}
		joined := append(f.tail[:len(f.tail):len(f.tail)], p[:n]...)
		if bytes.Contains(joined, endOfData) && !bytes.Contains(p[:n], endOfData) {
			if err != nil {
				return 0, err
			}
			continue // drop the packet
		}
		f.tail = joined[max(0, len(joined)-len(endOfData)+1):]
		return n, err
	}
}

// rejectsEightBit reports whether the server rejects a message because it contains 8-bit data.
func (s *Server) rejectsEightBit(data []byte) bool {
	return s.currentBehavior().SevenBit && slices.ContainsFunc(data, func(b byte) bool { return b >= 0x80 })
}
