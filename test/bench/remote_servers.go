package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// remoteServers simulates the mail servers of remote domains, each on its own loopback address. They accept and
// discard all mail. smtp-sink is not used because it needs a process per address.
type remoteServers struct {
	listeners []net.Listener
	count     atomic.Int64
	last      atomic.Int64 // arrival time of the latest message, in Unix nanoseconds
	wg        sync.WaitGroup
}

// remoteServerIP returns the IP address of server i. There are enough addresses for 60,000 servers.
func remoteServerIP(i int) string { return fmt.Sprintf("127.0.%d.%d", 1+i/250, i%250) }

func startRemoteServers(n int, port string) (*remoteServers, error) {
	r := &remoteServers{}
	for i := range n {
		l, err := net.Listen("tcp", net.JoinHostPort(remoteServerIP(i), port))
		if err != nil {
			r.close()
			return nil, err
		}
		r.listeners = append(r.listeners, l)
		r.wg.Go(func() { r.accept(l) })
	}
	return r, nil
}

func (r *remoteServers) close() {
	for _, l := range r.listeners {
		l.Close()
	}
	r.wg.Wait()
}

// received returns the number of messages received and the arrival time of the latest.
func (r *remoteServers) received() (int, time.Time) {
	return int(r.count.Load()), time.Unix(0, r.last.Load())
}

func (r *remoteServers) accept(l net.Listener) {
	for {
		c, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil {
			go r.serve(c)
		}
	}
}

// serve handles one SMTP session. Replies are buffered until no more input is pending.
func (r *remoteServers) serve(c net.Conn) {
	defer c.Close()
	in, out := bufio.NewReaderSize(c, 16<<10), bufio.NewWriterSize(c, 1<<10)
	io.WriteString(out, "220 mx.world.example ESMTP\r\n")
	for {
		if in.Buffered() == 0 && out.Flush() != nil {
			return
		}
		line, err := in.ReadSlice('\n')
		if err != nil {
			return
		}
		switch verb := strings.ToUpper(string(line[:min(4, len(line))])); verb {
		case "EHLO":
			io.WriteString(out, "250-mx.world.example\r\n250-PIPELINING\r\n250-8BITMIME\r\n250 SIZE 52428800\r\n")
		case "DATA":
			io.WriteString(out, "354 go on\r\n")
			if out.Flush() != nil || skipData(in) != nil {
				return
			}
			r.last.Store(time.Now().UnixNano())
			r.count.Add(1)
			io.WriteString(out, "250 taken\r\n")
		case "QUIT":
			io.WriteString(out, "221 bye\r\n")
			out.Flush()
			return
		default:
			io.WriteString(out, "250 ok\r\n")
		}
	}
}

// skipData discards message data through the end-of-data marker.
func skipData(in *bufio.Reader) error {
	for {
		line, err := in.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return err
		}
		if bytes.Equal(line, []byte(".\r\n")) {
			return nil
		}
	}
}
