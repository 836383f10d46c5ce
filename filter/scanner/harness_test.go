package scanner

import (
	"bytes"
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

// short is a time-out for engines that never answer. Those that do have a minute.
const short = 200 * time.Millisecond

// byDefault fills settings as their tags say.
func byDefault[T any](t testing.TB) T {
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

func clamdAt(t testing.TB, addr string) Config {
	c := Config{Clamd: byDefault[ClamdConfig](t)}
	c.Clamd.Address, c.Clamd.WhenTooLarge = addr, pass
	return c
}

func rspamdAt(t testing.TB, addr string) Config {
	c := Config{Rspamd: byDefault[RspamdConfig](t)}
	c.Rspamd.Address = addr
	return c
}

func milterAt(t testing.TB, addr string) Config {
	m := byDefault[MilterConfig](t)
	m.Name, m.Address = "sieve", addr
	return Config{Milters: []MilterConfig{m}}
}

// impatient gives all engines little time.
func impatient(c Config) Config {
	c.Clamd.Timeout, c.Rspamd.Timeout = short, short
	for i := range c.Milters {
		c.Milters[i].Timeout = short
	}
	return c
}

// node is a panel with its log and metrics.
type node struct {
	*Panel
	t    testing.TB
	said safeBuffer
	reg  *metric.Registry
}

func newNode(t testing.TB, c Config) *node {
	t.Helper()
	n := &node{t: t, reg: metric.New()}
	n.Panel = NewPanel(host.System().Net, slog.New(slog.NewTextHandler(&n.said, nil)), n.reg)
	n.set(c)
	t.Cleanup(n.Close)
	return n
}

func (n *node) set(c Config) {
	n.t.Helper()
	if err := n.SetConfig(c); err != nil {
		n.t.Fatal(err)
	}
}

// asks the one engine that there is.
func (n *node) asks(text string) Result {
	n.t.Helper()
	return n.Engines()[0].Ask(n.t.Context(), visit(), message(text))
}

// counted is the value of a metric of one engine, and of one result if that is given.
func (n *node) counted(name string, labels ...string) float64 {
	n.t.Helper()
	all, err := n.reg.Gatherer().Gather()
	if err != nil {
		n.t.Fatal(err)
	}
	sum := 0.0
	for _, family := range all {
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

// serve plays an engine: each connection is one call of f, and ends with it.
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

// nobody is an address where nobody listens: the system gives this port to no one.
const nobody = "127.0.0.1:1"

func message(text string) Message {
	return Message{Open: func() io.Reader { return strings.NewReader(text) }, Size: int64(len(text))}
}

func visit() *Visit {
	return &Visit{
		ID: "3x7k", Host: "mx.provider.example", Client: netip.MustParseAddrPort("203.0.113.5:4711"), Name: "mail.example.net",
		Helo: "mail.example.net", TLS: "TLSv1.3", Cipher: "TLS_AES_128_GCM_SHA256",
		From: "anna@example.net", To: []mail.Address{"info@jansen.example", "sales@jansen.example"},
	}
}

const letter = "From: Anna <anna@example.net>\r\nTo: info@jansen.example\r\nSubject: the order\r\n\r\nTen boxes, please.\r\n"
