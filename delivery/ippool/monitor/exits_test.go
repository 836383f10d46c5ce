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

// world is the DNS, and the addresses that this machine has.
type world struct {
	plain  []netip.Addr // without a pool
	t      *testing.T
	mu     sync.Mutex
	down   bool
	ptr    map[string]string // name by address
	back   map[string]string // address by name
	gone   map[string]bool   // addresses that this machine does not have
	keeper *Keeper

	lists  map[string][]string // block lists by the address that they have
	silent bool                // the lists
	told   []string            // to the operator
	fs     host.FS
	stop   func()
}

func (w *world) listed(_ context.Context, a netip.Addr) ([]string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lists[a.String()], !w.silent
}

func (w *world) tell(_ context.Context, s ippool.Status) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.down {
		return errors.New("no leader")
	}
	w.told = append(w.told, s.Address.String()+": "+strings.Join(s.Why, "; "))
	return nil
}

// start starts the node anew.
func (w *world) start(c PoolConfig) (stop func()) {
	w.keeper = New(c, Deps{Host: host.Host{Net: w, FS: w.fs}, Dir: "data", DNS: func() host.DNS { return w }, Lists: w.listed, Tell: w.tell, Plain: func() []netip.Addr { w.mu.Lock(); defer w.mu.Unlock(); return w.plain },
		Log: slog.New(slog.NewTextHandler(w.t.Output(), nil)), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan struct{})
	go func() { w.keeper.Run(ctx); close(ended) }()
	synctest.Wait()
	return func() { cancel(); <-ended }
}

func (w *world) Listen(_, address string) (net.Listener, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.gone[netip.MustParseAddrPort(address).Addr().String()] {
		return nil, errors.New("cannot assign requested address")
	}
	return deaf{}, nil
}

type deaf struct{ net.Listener }

func (deaf) Close() error { return nil }

func (w *world) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (w *world) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (w *world) MX(context.Context, string) ([]*net.MX, bool, error) {
	return nil, false, errors.ErrUnsupported
}
func (w *world) TXT(context.Context, string) ([]string, error) { return nil, errors.ErrUnsupported }

func (w *world) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	a, err := w.answer(w.back, name)
	if err != nil {
		return nil, false, err
	}
	return []netip.Addr{netip.MustParseAddr(a)}, false, nil
}

func (w *world) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	name, err := w.answer(w.ptr, a.String())
	if err != nil {
		return nil, err
	}
	return []string{name + "."}, nil
}

func (w *world) answer(from map[string]string, about string) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch s := from[about]; {
	case w.down:
		return "", errors.New("the name server returned SERVFAIL")
	case s == "":
		return "", host.NotFoundError(about, host.ErrNoName)
	default:
		return s, nil
	}
}

// change changes the world.
func (w *world) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// pass lets time pass, and then whatever is under way come to rest.
func (w *world) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// leave gives the addresses from which the mail of 200 customers to one domain leaves.
func (w *world) leave() string {
	w.t.Helper()
	exit := w.keeper.Exits("example.org")
	seen := map[string]bool{}
	for i := range 200 {
		seen[exit(&spool.Sender{Login: mailLogin(i)}).V4.Addr.String()] = true
	}
	var out []string
	for _, s := range w.keeper.Addresses() {
		if seen[s.Address.String()] {
			out = append(out, s.Address.String())
		}
	}
	return strings.Join(out, " ")
}

func (w *world) is(what string) {
	w.t.Helper()
	if got := w.leave(); got != what {
		w.t.Errorf("mail leaves from %s, want %s; the addresses are %+v", got, what, w.keeper.Addresses())
	}
}

func of(n ...int) (c PoolConfig) {
	for _, n := range n {
		c.Pool = append(c.Pool, Address{Address: fmt.Sprintf("192.0.2.%d", n), Name: fmt.Sprintf("out%d.example.net", n), Weight: 1, For: "both"})
	}
	return c
}

// story runs a node with 192.0.2.1 to 192.0.2.3, whose names are right.
func story(t *testing.T, tell func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, ptr: map[string]string{}, back: map[string]string{}, gone: map[string]bool{}, lists: map[string][]string{}, fs: host.MemFS(vfs.NewMem())}
		if err := w.fs.MkdirAll("data", 0o700); err != nil {
			t.Fatal(err)
		}
		for _, a := range of(1, 2, 3, 4).Pool {
			w.ptr[a.Address], w.back[a.Name] = a.Name, a.Address
		}
		w.stop = w.start(of(1, 2, 3))
		tell(w)
		w.stop()
	})
}

func TestAnAddressWithAWrongNameIsLeftOut(t *testing.T) {
	story(t, func(w *world) {
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
		w.change(func() { w.ptr["192.0.2.2"] = "dsl-2.example.net" })
		w.pass(25 * time.Hour)
		w.is("192.0.2.1 192.0.2.3")
		if all := strings.Join(w.keeper.Warnings(), "\n"); !strings.Contains(all, "points to dsl-2.example.net instead of out2.example.net") {
			t.Error("the operator is told:", all)
		}
		w.change(func() { w.ptr["192.0.2.2"] = "OUT2.example.net" })
		w.pass(11 * time.Minute)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
		w.change(func() { w.back["out3.example.net"] = "192.0.2.9"; delete(w.ptr, "192.0.2.1") })
		w.pass(25 * time.Hour)
		w.is("192.0.2.2")
		w.change(func() { clear(w.ptr) })
		w.pass(25 * time.Hour)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3") // never the last
	})
}

func TestANewAddressJoinsWhenItsNameWasSeen(t *testing.T) {
	story(t, func(w *world) {
		w.change(func() { w.down = true })
		w.keeper.SetConfig(of(1, 2, 3, 4))
		w.pass(2 * time.Hour)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
		w.pass(24 * time.Hour) // silence says nothing against those that were right
		w.is("192.0.2.1 192.0.2.2 192.0.2.3")
		w.change(func() { w.down = false })
		w.pass(2 * time.Minute)
		w.is("192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4")
	})
}

func TestAnAddressOfAnotherMachineIsLeftOut(t *testing.T) {
	story(t, func(w *world) {
		w.change(func() { w.gone["192.0.2.1"], w.gone["192.0.2.2"] = true, true })
		w.pass(25 * time.Hour)
		w.is("192.0.2.3")
	})
}

func TestAnEmptyPoolLeavesThingsAsTheyAre(t *testing.T) {
	story(t, func(w *world) {
		w.keeper.SetConfig(PoolConfig{})
		if w.keeper.Exits("example.org") != nil || len(w.keeper.Warnings()) > 0 {
			t.Error("an empty pool has a say")
		}
	})
}
