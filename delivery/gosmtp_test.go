package delivery

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/emersion/go-smtp"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail/nexthop"
	"bsmtpd/test/tier"
)

// goSMTPServer is a backend for the go-smtp server, an independent implementation of the standards.
type goSMTPServer struct {
	mu   sync.Mutex // guards mail
	mail []receivedMessage
}

func (p *goSMTPServer) NewSession(*smtp.Conn) (smtp.Session, error) {
	return &goSMTPSession{peer: p}, nil
}

type goSMTPSession struct {
	peer *goSMTPServer
	from string
	to   []string
}

func (s *goSMTPSession) Reset()        { s.from, s.to = "", nil }
func (s *goSMTPSession) Logout() error { return nil }
func (s *goSMTPSession) Mail(from string, _ *smtp.MailOptions) error {
	s.from = from
	return nil
}

func (s *goSMTPSession) Rcpt(to string, _ *smtp.RcptOptions) error {
	if strings.HasPrefix(to, "bad@") {
		return &smtp.SMTPError{Code: 550, EnhancedCode: smtp.EnhancedCode{5, 1, 1}, Message: "no such user"}
	}
	s.to = append(s.to, to)
	return nil
}

func (s *goSMTPSession) Data(r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if strings.Contains(string(b), "refuse me") {
		return &smtp.SMTPError{Code: 554, EnhancedCode: smtp.EnhancedCode{5, 6, 0}, Message: "refused"}
	}
	s.peer.mu.Lock()
	defer s.peer.mu.Unlock()
	s.peer.mail = append(s.peer.mail, receivedMessage{from: s.from, to: s.to, body: string(b)})
	return nil
}

// noChunkListener hides CHUNKING from a server's EHLO reply.
type noChunkListener struct{ net.Listener }

func (l noChunkListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return noChunkConn{c}, nil
}

type noChunkConn struct{ net.Conn }

func (c noChunkConn) Write(b []byte) (int, error) {
	return c.Conn.Write([]byte(strings.ReplaceAll(string(b), "CHUNKING", "XHUNKING")))
}

func TestGoSMTPServerTakesEverything(t *testing.T) {
	tier.LongUnderRace(t)
	for _, chunking := range []bool{true, false} {
		for _, withTLS := range []bool{true, false} {
			t.Run(fmt.Sprintf("chunking %v, tls %v", chunking, withTLS), func(t *testing.T) { pushToGoSMTP(t, chunking, withTLS) })
		}
	}
}

// listen runs the server on the loopback interface until the test ends.
func (p *goSMTPServer) listen(t *testing.T, chunking, withTLS bool) netip.AddrPort {
	srv := smtp.NewServer(p)
	srv.Domain, srv.EnableSMTPUTF8, srv.EnableDSN, srv.MaxRecipients = "peer.example", true, true, 1000
	srv.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	if withTLS {
		srv.TLSConfig, _ = selfSignedCert(t, "peer.example")
	}
	l, err := host.System().Net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().(*net.TCPAddr).AddrPort()
	if !chunking && !withTLS { // the EHLO reply cannot be altered under TLS
		l = noChunkListener{l}
	}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()
	t.Cleanup(func() {
		srv.Close()
		if err := <-served; err != nil && !errors.Is(err, smtp.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			t.Error(err)
		}
	})
	return addr
}

func pushToGoSMTP(t *testing.T, chunking, withTLS bool) {
	p := &goSMTPServer{}
	addr := p.listen(t, chunking, withTLS)
	f := newFixture(t)
	defer f.close()
	f.stop()
	deps := f.deps("n1", metric.New())
	deps.Host, deps.Spool = host.System(), f
	f.scheduler = New(f.config(oneConnection), deps)
	f.done = make(chan struct{})
	f.start()
	f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: addr.Addr().String(), Port: addr.Port()}})
	f.scheduler.Pause(true)
	var want []string
	for i := range 120 {
		body := fmt.Sprintf("%d\r\n.\r\n..\r\n%s\r\n", i, strings.Repeat("line\r\n", i*i))
		switch i % 10 {
		case 3:
			f.enqueueFor("jansen", body, "bad@jansen.example")
			continue
		case 5:
			f.enqueueFor("jansen", body+"refuse me\r\n")
			continue
		case 7:
			f.enqueueFor("jansen", body, "bad@jansen.example", "info@jansen.example")
		default:
			f.enqueueFor("jansen", body)
		}
		want = append(want, body)
	}
	f.scheduler.Pause(false)
	deadline := time.Now().Add(time.Minute)
	const refused = 12 // they bounce only at their retry
	for len(f.messages(customerQueue)) > refused && time.Now().Before(deadline) {
		time.Sleep(5 * time.Millisecond)
	}
	f.wantQueued(customerQueue, refused)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mail) != len(want) {
		t.Fatal(len(p.mail), "arrived, want", len(want))
	}
	for i, b := range want {
		if p.mail[i].body != b || p.mail[i].from != "sender@example.net" || len(p.mail[i].to) != 1 {
			t.Fatalf("message %d became %.50q from %s", i, p.mail[i].body, p.mail[i].from)
		}
	}
	if n := len(f.pendingDSNs()); n != 24 {
		t.Fatal(n, "bounces pending")
	}
}
