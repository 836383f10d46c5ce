package strict

import (
	"bufio"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/emersion/go-smtp"
)

// BenchmarkSessions measures the overhead of a Conn with loopback sessions whose messages are discarded.
func BenchmarkSessions(b *testing.B) {
	for _, tt := range []struct {
		name  string
		bare  bool
		body  int
		chunk bool
		n     int
	}{
		{"strict-4KiB", false, 4096, false, 64},
		{"bare-4KiB", true, 4096, false, 64},
		{"strict-4KiB-BDAT", false, 4096, true, 64},
		{"bare-4KiB-BDAT", true, 4096, true, 64},
		{"strict-1MiB", false, 1 << 20, false, 4},
		{"bare-1MiB", true, 1 << 20, false, 4},
		{"strict-1MiB-BDAT", false, 1 << 20, true, 4},
		{"bare-1MiB-BDAT", true, 1 << 20, true, 4},
	} {
		b.Run(tt.name, func(b *testing.B) { sendAll(b, benchServer(b, tt.bare), tt.n, tt.body, tt.chunk) })
	}
}

type discardBackend struct{ conn *Conn }

func (discardBackend) NewSession(c *smtp.Conn) (smtp.Session, error) {
	conn, _ := c.Conn().(*Conn)
	return discardBackend{conn}, nil
}
func (discardBackend) Reset()                               {}
func (discardBackend) Logout() error                        { return nil }
func (discardBackend) Mail(string, *smtp.MailOptions) error { return nil }
func (discardBackend) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (b discardBackend) Data(r io.Reader) error {
	if b.conn != nil {
		r = b.conn.Body()
	}
	_, err := io.Copy(io.Discard, r)
	return err
}

type strictListener struct {
	net.Listener
	cfg  Config
	pool BufferPool
}

func (l *strictListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return New(c, &l.cfg, &l.pool, NopHooks{}), nil
}

func benchServer(b *testing.B, bare bool) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(b, err)
	addr := l.Addr().String()
	s := newServer(discardBackend{})
	if bare {
		s.MaxLineLength = 2000
	} else {
		l = &strictListener{Listener: l, cfg: Config{Hostname: "mx.example"}}
	}
	go s.Serve(l)
	b.Cleanup(func() { s.Close() })
	return addr
}

func sendAll(b *testing.B, addr string, sessions, size int, chunk bool) {
	body := "Subject: long\r\n\r\n" + strings.Repeat(strings.Repeat("x", 70)+"\r\n", size/72)
	var left atomic.Int64
	left.Store(int64(b.N))
	b.SetBytes(int64(len(body)))
	b.ReportAllocs()
	b.ResetTimer()
	var wg sync.WaitGroup
	for range sessions {
		wg.Go(func() {
			c, err := net.Dial("tcp", addr)
			if err != nil {
				b.Error(err)
				return
			}
			defer c.Close()
			r := bufio.NewReader(c)
			send := func(s string) {
				io.WriteString(c, s)
				for {
					line, err := r.ReadSlice('\n')
					if err != nil || line[0] > '3' {
						b.Errorf("received %q: %v", line, err)
						return
					}
					if line[3] == ' ' {
						return
					}
				}
			}
			send("")
			send(hello)
			for left.Add(-1) >= 0 && !b.Failed() {
				send("MAIL FROM:<sender@world.example>\r\n")
				send("RCPT TO:<a@customer.example>\r\n")
				if chunk {
					send("BDAT " + strconv.Itoa(len(body)) + " LAST\r\n" + body)
				} else {
					send("DATA\r\n")
					send(body + ".\r\n")
				}
			}
			send("QUIT\r\n")
		})
	}
	wg.Wait()
}

func BenchmarkContent(b *testing.B) {
	body := []byte(strings.Repeat(strings.Repeat("x", 70)+"\r\n", 900))
	b.SetBytes(int64(len(body)))
	for b.Loop() {
		s := dataScanner{dotStuffed: true, maxLine: 998, maxSize: 1 << 30, atLineStart: true}
		s.scan(body)
	}
}
