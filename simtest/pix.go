package simtest

import (
	"bytes"
	"io"
	"slices"
	"sync"
)

// pixFixup is the PIX: it looks for the end of a message packet by packet, and
// loses it when it is spread over two.
type pixFixup struct {
	r      io.Reader
	inData bool
	mu     sync.Mutex // guards on
	// The last bytes of the message so far, by the reader alone.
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
			continue // lost for ever
		}
		f.tail = joined[max(0, len(joined)-len(endOfData)+1):]
		return n, err
	}
}

// rejectsEightBit reports whether the server rejects a message because it contains 8-bit data.
func (s *Server) rejectsEightBit(data []byte) bool {
	return s.currentBehavior().SevenBit && slices.ContainsFunc(data, func(b byte) bool { return b >= 0x80 })
}
