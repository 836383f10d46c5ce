package smtpd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// defaultConfig returns a Config with the values of the "default" struct tags.
func defaultConfig(t testing.TB) Config {
	var c Config
	v := reflect.ValueOf(&c).Elem()
	for i := range v.NumField() {
		setKey(t, v.Field(i), v.Type().Field(i).Tag.Get("default"))
	}
	c.Listen = []string{"127.0.0.1:0"}
	return c
}

// setByKey sets one key of a Config from text.
func (c *Config) setByKey(t testing.TB, key, value string) {
	v := reflect.ValueOf(c).Elem()
	for i := range v.NumField() {
		if v.Type().Field(i).Tag.Get("key") == key {
			setKey(t, v.Field(i), value)
			return
		}
	}
	t.Fatalf("no key %q", key)
}

func setKey(t testing.TB, f reflect.Value, s string) {
	switch p := f.Addr().Interface().(type) {
	case *string:
		*p = s
	case *int:
		n, err := strconv.Atoi(s)
		check(t, err)
		*p = n
	case *time.Duration:
		d, err := time.ParseDuration(s)
		check(t, err)
		*p = d
	case *mail.Size:
		n, err := mail.ParseSize(s)
		check(t, err)
		*p = n
	case *[]string:
		*p = nil
		if s != "" {
			*p = strings.Split(s, ",")
		}
	case *host.ECDSAFiles: // empty by default
	default:
		t.Fatalf("a key of type %T", p)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// storedMessage is a message recorded by the fake queue.
type storedMessage struct {
	spool.Enqueue
	ID     mail.ID
	Body   string
	Copies []spool.Copy
}

// fixture is a Server with a fake queue, directory and disk.
type fixture struct {
	t             testing.TB
	cfg           Config
	disk          *vfs.MemFS
	net           host.Net
	srv           *Server
	beforeListen  func(*Server) // called between New and Listen
	deferWhenFull bool
	deferUntil    mail.Time // of unpaid.example and removed.example
	reg           *metric.Registry
	log           bytes.Buffer
	stop          func()

	mu             sync.Mutex
	messages       []storedMessage
	storeErr       error                // returned by the next StoreMessage
	storeResult    *spool.EnqueueResult // returned by the next StoreMessage
	hold           chan struct{}        // if not nil, StoreMessage waits to receive from it
	admitErr       error                // returned by Admit
	usage          map[mail.Login]int64
	lagging        bool                        // Lookup finds no domain
	emptyDirectory bool                        // while lagging, Lookup also reports an empty directory
	barrier        func(context.Context) error // Deps.Barrier
	filter         Filter
	onDemand       OnDemand
	odmrAuth       Authenticator
	relayTester    RelayTester
	caseReplies    CaseReplies
	feedbackLoop   FeedbackLoop

	hostedSubdomain mail.Domain // a name that piet receives mail for as a subdomain
}

func newFixture(t testing.TB) *fixture {
	return &fixture{t: t, cfg: defaultConfig(t), disk: vfs.NewMem(), net: host.System().Net, usage: map[mail.Login]int64{}}
}

// serve starts the server; it stops when the test ends.
func (f *fixture) serve() *fixture {
	f.t.Helper()
	f.reg = metric.New()
	log := slog.New(slog.NewTextHandler(lockedWriter{f}, nil))
	s, err := New(f.cfg, Deps{Host: host.Host{Net: f.net, FS: host.MemFS(f.disk)}, Hostname: "mx.example", TempDir: "data/tmp", Queue: f, Directory: f, Quota: fakeQuota{},
		DirectoryVersion: f.directoryVersion,
		Limits: func() directory.Limits {
			return directory.Limits{Quota: 20 << 20, QuotaFiltered: 1 << 30, DeferWhenFull: f.deferWhenFull}
		},
		Admit: func() error {
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.admitErr
		},
		Postmaster: func(context.Context) (*directory.Account, error) {
			return &directory.Account{Login: directory.Postmaster}, nil
		},
		Barrier: f.barrier, Filter: f.filter, OnDemand: f.onDemand, ODMRAuth: f.odmrAuth, RelayTester: f.relayTester, CaseReplies: f.caseReplies, FeedbackLoop: f.feedbackLoop,
		Log: log, MailLog: metric.NewMailLog(log), Metrics: f.reg})
	check(f.t, err)
	if f.beforeListen != nil {
		f.beforeListen(s)
	}
	check(f.t, s.Listen())
	f.srv = s
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Run(ctx)
	}()
	f.stop = func() {
		cancel()
		<-done
	}
	if t, ok := f.t.(*testing.T); ok {
		t.Cleanup(f.stop)
	}
	return f
}

type lockedWriter struct{ f *fixture }

func (l lockedWriter) Write(p []byte) (int, error) {
	l.f.mu.Lock()
	defer l.f.mu.Unlock()
	return l.f.log.Write(p)
}

func (f *fixture) StoreMessage(ctx context.Context, msg intake.Message, body io.Reader) (spool.EnqueueResult, error) {
	a := msg.Mail
	m := a.Enqueue
	if m.Envelope.From == "panic@world.example" {
		panic("a bug in the queue")
	}
	b, err := io.ReadAll(body)
	if err == nil && int64(len(b)) != m.Size {
		err = fmt.Errorf("size %d, but %d octets", m.Size, len(b))
	}
	if err != nil {
		f.t.Error(err)
		return spool.EnqueueResult{}, err
	}
	f.mu.Lock()
	hold := f.hold
	f.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return spool.EnqueueResult{}, &mail.Error{Kind: mail.Unavailable, Err: ctx.Err()}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.storeErr; err != nil {
		f.storeErr = nil
		return spool.EnqueueResult{}, err
	}
	if a := f.storeResult; a != nil {
		f.storeResult = nil
		return *a, nil
	}
	id := mail.NewID(uint64(len(f.messages)+1), 0)
	headers := ""
	if len(a.Copies) > 0 {
		headers = a.Copies[0].PrependHeaders
	}
	f.messages = append(f.messages, storedMessage{m, id, headers + string(b), a.Copies})
	return spool.EnqueueResult{ID: id, Targets: make([]spool.TargetResult, len(m.Targets))}, nil
}

func (f *fixture) Customer(login mail.Login) (mail.Login, error) { return login, nil }

// Lookup implements Directory: customer.example and the international domain
// are jansen's, piet.example is piet's, gone.example is inactive, provider.example
// has mailboxes for jansen and full.
func (f *fixture) Lookup(a mail.Address) (directory.Destination, error) {
	f.mu.Lock()
	lagging := f.lagging
	f.mu.Unlock()
	if lagging {
		return directory.Destination{DirectoryEmpty: f.emptyDirectory}, nil
	}
	customer := func(login mail.Login) (directory.Destination, error) {
		return directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: login}}, nil
	}
	switch a.Domain() {
	case "customer.example", "xn--bcher-kva.example":
		return customer("jansen")
	case "piet.example":
		return customer("piet")
	case cmp.Or(f.hostedSubdomain, "sub.example"):
		d, err := customer("piet")
		d.Domain = &directory.Domain{Name: "example", Login: "piet", Subdomains: true}
		return d, err
	case "full.example":
		return customer("full")
	case "gone.example":
		d, err := customer("gone")
		d.Account.Inactive = "the contract has ended"
		return d, err
	case "unpaid.example":
		d, err := customer("unpaid")
		d.Account.Inactive = "the bill is not paid"
		d.DeferUntil = f.deferUntil
		return d, err
	case "removed.example":
		return directory.Destination{DeferUntil: f.deferUntil}, nil
	case "broken.example":
		return directory.Destination{}, &mail.Error{Kind: mail.Broken, Err: errors.New("row d/broken.example does not decode")}
	case "panic.example":
		panic("a bug in the directory")
	case "provider.example":
		if a.Local() == "jansen" || a.Local() == "full" {
			d, err := customer(mail.Login(a.Local()))
			d.Kind = directory.Mailbox
			return d, err
		}
		return directory.Destination{Kind: directory.NoSuchMailbox}, nil
	}
	return directory.Destination{}, nil
}

// directoryVersion increases when the node stops lagging.
func (f *fixture) directoryVersion() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lagging {
		return 1
	}
	return 2
}

// fakeQuota has no spam to evict. Only the account "full" stores mail.
type fakeQuota struct{}

func (fakeQuota) Level(a *directory.Account, _ spool.QueueName, _ int64) (quota.Level, error) {
	level := quota.Level{Limit: directory.Limits{Quota: 20 << 20, QuotaFiltered: 1 << 30}.QuotaOf(a)}
	if a.Login == "full" {
		level.Used = 20 << 20
	}
	return level, nil
}

func (fakeQuota) FitsWanted(_ mail.Login, level quota.Level, size int64) (bool, error) {
	return level.Excess(size) == 0, nil
}

func (f *fixture) stored() []storedMessage {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]storedMessage(nil), f.messages...)
}

// heldResources returns the temporary files and buffer memory in use.
func (f *fixture) heldResources() (files []string, memory int64) {
	files, err := f.disk.List("data/tmp")
	check(f.t, err)
	return files, f.srv.bodies.totalBytes()
}

// wantClean waits for all sessions to end, and checks for leaks and panics.
func (f *fixture) wantClean() {
	f.t.Helper()
	f.wantNoLeaks()
	if n := f.panics(); n != 0 {
		f.t.Errorf("%v panics: %s", n, f.log.String())
	}
}

// wantNoLeaks is like wantClean but allows panics.
func (f *fixture) wantNoLeaks() {
	f.t.Helper()
	for range 12_000 {
		if f.srv.conns.Len() == 0 {
			break
		}
		time.Sleep(5 * time.Millisecond)
	}
	if files, memory := f.heldResources(); len(files) > 0 || memory != 0 {
		f.t.Errorf("left behind: files %v, memory %d", files, memory)
	}
}

// counter returns the sum of a metric's series that have the given label value, or of all series if label is empty.
func (f *fixture) counter(name, label string) (sum float64) {
	f.t.Helper()
	families, err := f.reg.Gatherer().Gather()
	check(f.t, err)
	for _, family := range families {
		if family.GetName() != metric.Namespace+"_smtpd_"+name {
			continue
		}
		for _, m := range family.GetMetric() {
			match := label == ""
			for _, l := range m.GetLabel() {
				match = match || l.GetValue() == label
			}
			if match {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

func (f *fixture) panics() float64 { return f.counter("panics_total", "") }

// client is a raw SMTP client.
type client struct {
	t testing.TB
	net.Conn
	in bytes.Buffer
}

func (f *fixture) dial() *client { return f.dialAt(0) }

// dialAt connects to the server's nth address.
func (f *fixture) dialAt(n int) *client {
	f.t.Helper()
	c, err := net.Dial("tcp", f.srv.Addrs()[n].String())
	check(f.t, err)
	return &client{t: f.t, Conn: c}
}

// hello connects and sends EHLO, followed by MAIL and RCPT if recipients are given.
func (f *fixture) hello(rcpt ...string) *client {
	f.t.Helper()
	return f.dial().hello(rcpt...)
}

func (c *client) hello(rcpt ...string) *client {
	c.t.Helper()
	c.want("220")
	c.cmd("EHLO client.example", "250")
	c.envelope(rcpt...)
	return c
}

func (c *client) envelope(rcpt ...string) {
	c.t.Helper()
	if len(rcpt) > 0 {
		c.cmd("MAIL FROM:<sender@world.example>", "250")
	}
	for _, r := range rcpt {
		c.cmd("RCPT TO:<"+r+">", "250")
	}
}

// reply reads all lines of one reply. It returns "" if the connection is closed.
func (c *client) reply() string {
	c.SetReadDeadline(time.Now().Add(time.Minute))
	var out strings.Builder
	for {
		line, err := c.readLine()
		if err != nil {
			return out.String()
		}
		out.WriteString(line)
		if len(line) > 3 && line[3] == ' ' {
			return out.String()
		}
	}
}

func (c *client) readLine() (string, error) {
	for {
		if i := bytes.IndexByte(c.in.Bytes(), '\n'); i >= 0 {
			return string(c.in.Next(i + 1)), nil
		}
		var b [4096]byte
		n, err := c.Read(b[:])
		c.in.Write(b[:n])
		if n == 0 && err != nil {
			return "", err
		}
	}
}

// want reads a reply and checks its prefix. An empty prefix expects a closed connection.
func (c *client) want(prefix string) string {
	c.t.Helper()
	r := c.reply()
	if !strings.HasPrefix(r, prefix) || prefix == "" && r != "" {
		c.t.Fatalf("got the reply %q, not %q", r, prefix)
	}
	return r
}

// cmd sends a line and checks the reply.
func (c *client) cmd(line, prefix string) string {
	c.t.Helper()
	c.send(line + "\r\n")
	return c.want(prefix)
}

func (c *client) send(s string) {
	c.t.Helper()
	if _, err := io.WriteString(c, s); err != nil {
		c.t.Fatal(err)
	}
}

// pipeNet is an in-memory network whose clients can have any IP address. It works in a synctest bubble.
type pipeNet struct {
	host.Net
	queue chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newPipeNet() *pipeNet { return &pipeNet{queue: make(chan net.Conn), done: make(chan struct{})} }

func (n *pipeNet) Listen(string, string) (net.Listener, error) { return n, nil }
func (n *pipeNet) Addr() net.Addr                              { return &net.TCPAddr{} }

func (n *pipeNet) Accept() (net.Conn, error) {
	select {
	case c := <-n.queue:
		return c, nil
	case <-n.done:
		return nil, net.ErrClosed
	}
}

func (n *pipeNet) Close() error {
	n.once.Do(func() { close(n.done) })
	return nil
}

// pipeNets provides a separate pipeNet for each listen address.
type pipeNets struct {
	host.Net
	byAddr map[string]*pipeNet
}

func (n pipeNets) Listen(_, addr string) (net.Listener, error) { return n.byAddr[addr], nil }

type addrConn struct {
	net.Conn
	addr netip.Addr
}

func (a addrConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(a.addr, 40000))
}

func (n *pipeNet) dial(t testing.TB, from string) *client {
	clientConn, serverConn := net.Pipe()
	n.queue <- addrConn{serverConn, netip.MustParseAddr(from)}
	return &client{t: t, Conn: clientConn}
}
