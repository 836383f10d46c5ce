package loginevents

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

var errLeader = mail.Fail(mail.Unavailable, "no leader")

// fakeRecorder is a Recorder that collects events in memory.
type fakeRecorder struct {
	mu      sync.Mutex
	events  []directory.Event
	respond func(n int, e directory.Event) (directory.EventResult, error) // n counts from 1; if nil, every login triggers a push
	delay   time.Duration
}

func (r *fakeRecorder) Login(ctx context.Context, e directory.Event) (directory.EventResult, error) {
	if r.delay > 0 {
		if err := host.Sleep(ctx, r.delay); err != nil {
			return directory.EventResult{}, mail.Fail(mail.Unavailable, "not committed in time")
		}
	}
	if e.Login == "" && e.Kind < directory.EventOn && !e.Details.Unnamed {
		return directory.EventResult{Unknown: true}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
	if r.respond != nil {
		return r.respond(len(r.events), e)
	}
	return directory.EventResult{Login: e.Login, Online: e.Kind == directory.EventStart, TriggersPush: e.Kind == directory.EventStart}, nil
}

func (r *fakeRecorder) recorded() []directory.Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]directory.Event(nil), r.events...)
}

// datagram is a UDP packet and its peer address.
type datagram struct {
	b    []byte
	from net.Addr
}

// fakeSocket is an in-memory UDP socket. The server reads from in and writes to out.
type fakeSocket struct {
	in, out     chan datagram
	interrupted chan struct{} // closed by SetReadDeadline and Close
	once        sync.Once
}

func newFakeSocket() *fakeSocket {
	return &fakeSocket{in: make(chan datagram, 1000), out: make(chan datagram, 100_000), interrupted: make(chan struct{})}
}

func (s *fakeSocket) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case d := <-s.in:
		return copy(b, d.b), d.from, nil
	case <-s.interrupted:
		return 0, nil, os.ErrDeadlineExceeded
	}
}

func (s *fakeSocket) WriteTo(b []byte, to net.Addr) (int, error) {
	s.out <- datagram{append([]byte(nil), b...), to}
	return len(b), nil
}

func (s *fakeSocket) SetReadDeadline(time.Time) error {
	s.once.Do(func() { close(s.interrupted) })
	return nil
}
func (s *fakeSocket) SetWriteDeadline(time.Time) error { return nil }
func (s *fakeSocket) SetDeadline(t time.Time) error    { return s.SetReadDeadline(t) }
func (s *fakeSocket) Close() error                     { return s.SetReadDeadline(time.Time{}) }
func (s *fakeSocket) LocalAddr() net.Addr {
	return net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:18130"))
}

// fakeHost provides one fake socket and an in-memory file system without change notifications.
type fakeHost struct {
	*fakeSocket
	host.FS
}

func (h fakeHost) Listen(string, string) (net.Listener, error) { return nil, errors.ErrUnsupported }
func (h fakeHost) ListenPacket(_, address string) (net.PacketConn, error) {
	if address == "127.0.0.1:9" {
		return nil, errors.New("address already in use")
	}
	return h.fakeSocket, nil
}
func (h fakeHost) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}
func (h fakeHost) Watch(string) (<-chan struct{}, io.Closer, error) {
	return nil, nil, errors.ErrUnsupported
}

// fixture is a Server with a fake network, file system and Recorder.
type fixture struct {
	t        *testing.T
	recorder *fakeRecorder
	socket   *fakeSocket
	fs       host.FS
	server   *Server
	log      *strings.Builder // read it only after synctest.Wait
	reg      *metric.Registry
	lastID   byte
}

func testConfig() Config {
	return Config{StripRealm: true,
		Radius: Radius{Listen: "127.0.0.1:18130", Workers: 4, QueueSize: 8, Timeout: 5 * time.Second,
			Clients: []Client{{Network: "127.0.0.1", Secret: DefaultSecret}, {Network: "192.0.2.0/24", Secret: "verborgen"}}},
		Files: Files{Dir: "logins", RescanInterval: 10 * time.Second},
	}
}

// withFixture runs test against a running server in a synctest bubble.
func withFixture(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, testConfig())
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- f.server.Run(ctx) }()
		defer func() {
			cancel()
			if err := <-done; err != nil {
				t.Errorf("run: %v", err)
			}
		}()
		synctest.Wait()
		test(f)
	})
}

func newFixture(t *testing.T, cfg Config) *fixture {
	t.Helper()
	if err := cfg.Check(); err != nil {
		t.Fatal(err)
	}
	f := &fixture{t: t, recorder: &fakeRecorder{}, socket: newFakeSocket(), log: &strings.Builder{}, reg: metric.New()}
	fake := fakeHost{f.socket, host.MemFS(vfs.NewMem())}
	f.fs = fake
	logger := slog.New(slog.NewTextHandler(f.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	f.server = New(cfg, host.Host{Net: fake, FS: fake}, "/data", f.recorder, logger, f.reg)
	if err := f.server.Listen(); err != nil {
		t.Fatal(err)
	}
	return f
}

// packet returns an Accounting-Request for jansen's session s1 on nas1.
func (f *fixture) packet(status rfc2866.AcctStatusType, change ...func(p *radius.Packet)) *radius.Packet {
	f.lastID++
	p := &radius.Packet{Code: radius.CodeAccountingRequest, Identifier: f.lastID, Secret: []byte(DefaultSecret)}
	rfc2866.AcctStatusType_Set(p, status)
	rfc2866.AcctSessionID_SetString(p, "s1")
	rfc2865.UserName_SetString(p, "Jansen@example.net")
	rfc2865.NASIdentifier_SetString(p, "nas1")
	rfc2865.FramedIPAddress_Set(p, net.IPv4(192, 0, 2, 10))
	for _, apply := range change {
		apply(p)
	}
	return p
}

func encode(t testing.TB, p *radius.Packet) []byte {
	t.Helper()
	b, err := p.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// send delivers a packet from a loopback client and waits until the server is idle. It returns the response, or nil
// if there is none.
func (f *fixture) send(b []byte) []byte { return f.sendFrom(b, "127.0.0.1:4000") }

func (f *fixture) sendFrom(b []byte, from string) []byte {
	f.t.Helper()
	f.socket.in <- datagram{b, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(from))}
	synctest.Wait()
	return f.received()
}

func (f *fixture) received() []byte {
	select {
	case d := <-f.socket.out:
		return d.b
	default:
		return nil
	}
}

// count returns the sum of the named counter's series that have the given label values.
func (f *fixture) count(name string, values ...string) float64 {
	f.t.Helper()
	families, err := f.reg.Gatherer().Gather()
	if err != nil {
		f.t.Fatal(err)
	}
	total := 0.0
	for _, family := range families {
		if family.GetName() != metric.Namespace+"_"+name {
			continue
		}
		for _, m := range family.GetMetric() {
			found := 0
			for _, l := range m.GetLabel() {
				for _, v := range values {
					if l.GetValue() == v {
						found++
					}
				}
			}
			if found == len(values) {
				total += m.GetCounter().GetValue()
			}
		}
	}
	return total
}
