package monitor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/spool"
)

// fixture runs a Monitor with fake DNS, DNSBLs and local addresses.
type fixture struct {
	defaultAddrs []netip.Addr // the source IPs if there is no pool
	t            *testing.T
	mu           sync.Mutex
	down         bool
	ptr          map[string]string // name by address
	addrs        map[string]string // address by name
	notLocal     map[string]bool   // addresses that cannot be bound
	monitor      *Monitor

	lists     map[string][]string // DNSBL listings by address
	dnsblDown bool                // DNSBL lookups are incomplete
	notices   []string            // notices sent to the operator
	fs        host.FS
	stop      func()
}

func (f *fixture) lookupBlocklists(_ context.Context, a netip.Addr) ([]string, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lists[a.String()], !f.dnsblDown
}

func (f *fixture) notify(_ context.Context, s ippool.Status) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.down {
		return errors.New("no leader")
	}
	f.notices = append(f.notices, s.Address.String()+": "+strings.Join(s.Reasons, "; "))
	return nil
}

// start creates and runs a new Monitor, as after a restart.
func (f *fixture) start(c PoolConfig) (stop func()) {
	f.monitor = New(c, Deps{Host: host.Host{Net: f, FS: f.fs}, Dir: "data", DNS: func() host.DNS { return f }, Blocklists: f.lookupBlocklists, Notify: f.notify, DefaultAddrs: func() []netip.Addr { f.mu.Lock(); defer f.mu.Unlock(); return f.defaultAddrs },
		Log: slog.New(slog.NewTextHandler(f.t.Output(), nil)), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(f.t.Context())
	done := make(chan struct{})
	go func() { f.monitor.Run(ctx); close(done) }()
	synctest.Wait()
	return func() { cancel(); <-done }
}

func (f *fixture) Listen(_, address string) (net.Listener, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.notLocal[netip.MustParseAddrPort(address).Addr().String()] {
		return nil, errors.New("cannot assign requested address")
	}
	return nopListener{}, nil
}

type nopListener struct{ net.Listener }

func (nopListener) Close() error { return nil }

func (f *fixture) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (f *fixture) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (f *fixture) MX(context.Context, string) ([]*net.MX, bool, error) {
	return nil, false, errors.ErrUnsupported
}
func (f *fixture) TXT(context.Context, string) ([]string, error) { return nil, errors.ErrUnsupported }

func (f *fixture) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	a, err := f.lookup(f.addrs, name)
	if err != nil {
		return nil, false, err
	}
	return []netip.Addr{netip.MustParseAddr(a)}, false, nil
}

func (f *fixture) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	name, err := f.lookup(f.ptr, a.String())
	if err != nil {
		return nil, err
	}
	return []string{name + "."}, nil
}

func (f *fixture) lookup(records map[string]string, key string) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch s := records[key]; {
	case f.down:
		return "", errors.New("the name server returned SERVFAIL")
	case s == "":
		return "", host.NotFoundError(key, host.ErrNoName)
	default:
		return s, nil
	}
}

// update calls fn with the fixture locked.
func (f *fixture) update(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
}

// advance advances the clock by d and waits until all goroutines are blocked.
func (f *fixture) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// sourcesInUse returns the source IPs chosen for the mail of 200 customers to one domain.
func (f *fixture) sourcesInUse() string {
	f.t.Helper()
	pick := f.monitor.SourceIPs("example.org")
	seen := map[string]bool{}
	for i := range 200 {
		seen[pick(&spool.Sender{Login: mailLogin(i)}).V4.Addr.String()] = true
	}
	var out []string
	for _, s := range f.monitor.Addresses() {
		if seen[s.Address.String()] {
			out = append(out, s.Address.String())
		}
	}
	return strings.Join(out, " ")
}

func (f *fixture) wantSources(want string) {
	f.t.Helper()
	if got := f.sourcesInUse(); got != want {
		f.t.Errorf("mail leaves from %s, want %s; the addresses are %+v", got, want, f.monitor.Addresses())
	}
}

func poolOf(n ...int) (c PoolConfig) {
	for _, n := range n {
		c.Pool = append(c.Pool, Address{Address: fmt.Sprintf("192.0.2.%d", n), Name: fmt.Sprintf("out%d.example.net", n), Weight: 1, Purpose: "both"})
	}
	return c
}

// withFixture runs fn with a pool of 192.0.2.1 to 192.0.2.3, all with correct DNS records.
func withFixture(t *testing.T, fn func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, ptr: map[string]string{}, addrs: map[string]string{}, notLocal: map[string]bool{}, lists: map[string][]string{}, fs: host.MemFS(vfs.NewMem())}
		if err := f.fs.MkdirAll("data", 0o700); err != nil {
			t.Fatal(err)
		}
		for _, a := range poolOf(1, 2, 3, 4).Pool {
			f.ptr[a.Address], f.addrs[a.Name] = a.Name, a.Address
		}
		f.stop = f.start(poolOf(1, 2, 3))
		fn(f)
		f.stop()
	})
}

func TestAnAddressWithAWrongNameIsLeftOut(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
		f.update(func() { f.ptr["192.0.2.2"] = "dsl-2.example.net" })
		f.advance(25 * time.Hour)
		f.wantSources("192.0.2.1 192.0.2.3")
		if warnings := strings.Join(f.monitor.Warnings(), "\n"); !strings.Contains(warnings, "points to dsl-2.example.net instead of out2.example.net") {
			t.Error("warnings:", warnings)
		}
		f.update(func() { f.ptr["192.0.2.2"] = "OUT2.example.net" })
		f.advance(11 * time.Minute)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
		f.update(func() { f.addrs["out3.example.net"] = "192.0.2.9"; delete(f.ptr, "192.0.2.1") })
		f.advance(25 * time.Hour)
		f.wantSources("192.0.2.2")
		f.update(func() { clear(f.ptr) })
		f.advance(25 * time.Hour)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3") // if all are faulty, all are used
	})
}

func TestANewAddressJoinsWhenItsNameWasSeen(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.update(func() { f.down = true })
		f.monitor.SetConfig(poolOf(1, 2, 3, 4))
		f.advance(2 * time.Hour)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
		f.advance(24 * time.Hour) // a DNS outage does not exclude verified addresses
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3")
		f.update(func() { f.down = false })
		f.advance(2 * time.Minute)
		f.wantSources("192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4")
	})
}

func TestAnAddressOfAnotherMachineIsLeftOut(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.update(func() { f.notLocal["192.0.2.1"], f.notLocal["192.0.2.2"] = true, true })
		f.advance(25 * time.Hour)
		f.wantSources("192.0.2.3")
	})
}

func TestAnEmptyPoolLeavesThingsAsTheyAre(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.monitor.SetConfig(PoolConfig{})
		if f.monitor.SourceIPs("example.org") != nil || len(f.monitor.Warnings()) > 0 {
			t.Error("an empty pool has a say")
		}
	})
}
