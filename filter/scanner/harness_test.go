package scanner

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// defaultConfig returns a T with each field set from its default tag.
func defaultConfig[T any](t testing.TB) T {
	t.Helper()
	var c T
	v := reflect.ValueOf(&c).Elem()
	for i := range v.NumField() {
		tag, f := v.Type().Field(i).Tag.Get("default"), v.Field(i).Addr().Interface()
		var err error
		switch f := f.(type) {
		case *string:
			*f = tag
		case *time.Duration:
			*f, err = time.ParseDuration(tag)
		case *mail.Size:
			*f, err = mail.ParseSize(tag)
		case *int:
			for _, d := range tag {
				*f = *f*10 + int(d-'0')
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func clamdConfig(t testing.TB, addr string) Config {
	c := Config{Clamd: defaultConfig[ClamdConfig](t)}
	c.Clamd.Address, c.Clamd.OversizeAction = addr, policyPass
	return c
}

func rspamdConfig(t testing.TB, addr string) Config {
	c := Config{Rspamd: defaultConfig[RspamdConfig](t)}
	c.Rspamd.Address = addr
	return c
}

func milterConfig(t testing.TB, addr string) Config {
	m := defaultConfig[MilterConfig](t)
	m.Name, m.Address = "sieve", addr
	return Config{Milters: []MilterConfig{m}}
}

// fixture is a Manager whose log and metrics are captured.
type fixture struct {
	*Manager
	t    testing.TB
	logs safeBuffer
	reg  *metric.Registry
}

func newFixture(t testing.TB, c Config) *fixture {
	t.Helper()
	return newFixtureOn(t, host.System().Net, c)
}

func newFixtureOn(t testing.TB, network host.Net, c Config) *fixture {
	t.Helper()
	fx := &fixture{t: t, reg: metric.New()}
	fx.Manager = NewManager(network, slog.New(slog.NewTextHandler(&fx.logs, nil)), fx.reg)
	fx.mustSetConfig(c)
	t.Cleanup(fx.Close)
	return fx
}

func (fx *fixture) mustSetConfig(c Config) {
	fx.t.Helper()
	if err := fx.SetConfig(c); err != nil {
		fx.t.Fatal(err)
	}
}

// scan submits text to the fixture's only scanner.
func (fx *fixture) scan(text string) Result {
	fx.t.Helper()
	return fx.Scanners()[0].Scan(fx.t.Context(), testEnvelope(), newMessage(text))
}

// metricValue returns the value of a metric. labels holds a scanner name and optionally a result.
func (fx *fixture) metricValue(name string, labels ...string) float64 {
	fx.t.Helper()
	families, err := fx.reg.Gatherer().Gather()
	if err != nil {
		fx.t.Fatal(err)
	}
	sum := 0.0
	for _, family := range families {
		for _, m := range family.GetMetric() {
			var values []string
			for _, l := range m.GetLabel() {
				values = append(values, l.GetValue())
			}
			if family.GetName() == "bsmtpd_"+name && strings.HasPrefix(strings.Join(values, " ")+" ", strings.Join(labels, " ")+" ") {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

type safeBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *safeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *safeBuffer) lines() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Split(strings.TrimSuffix(b.buf.String(), "\n"), "\n")
}

// serve starts a fake scanner and returns its address. It calls f for each connection and then closes the
// connection.
func serve(t testing.TB, f func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	open := map[net.Conn]bool{}
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			open[c] = true
			mu.Unlock()
			wg.Go(func() {
				f(c)
				c.Close()
				mu.Lock()
				delete(open, c)
				mu.Unlock()
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		mu.Lock()
		for c := range open {
			c.Close()
		}
		mu.Unlock()
		wg.Wait()
	})
	return l.Addr().String()
}

// pipeNet connects every address to a fake scanner in memory. Tests of timeouts use it with synctest, whose clock
// does not advance while a goroutine waits for a real socket.
type pipeNet struct {
	host.Net
	handle func(net.Conn)
}

func (n pipeNet) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		n.handle(server)
	}()
	return client, nil
}

// closedAddr is an address without a listener. The system never assigns this port automatically.
const closedAddr = "127.0.0.1:1"

func newMessage(text string) Message {
	return Message{Open: func() io.Reader { return strings.NewReader(text) }, Size: int64(len(text))}
}

func testEnvelope() *Envelope {
	return &Envelope{
		ID: "3x7k", Hostname: "mx.provider.example", Client: netip.MustParseAddrPort("203.0.113.5:4711"), ClientName: "mail.example.net",
		Helo: "mail.example.net", TLS: "TLSv1.3", Cipher: "TLS_AES_128_GCM_SHA256",
		From: "anna@example.net", To: []mail.Address{"info@jansen.example", "sales@jansen.example"},
	}
}

const testMessage = "From: Anna <anna@example.net>\r\nTo: info@jansen.example\r\nSubject: the order\r\n\r\nTen boxes, please.\r\n"
