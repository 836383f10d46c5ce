package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"
)

var ports portPool

// FreeAddr returns an address with the given loopback IP and an unused TCP port.
func FreeAddr(t testing.TB, ip string) string {
	t.Helper()
	addr, err := ports.allocate(ip)
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// FreePort returns an unused TCP port of 127.0.0.1.
func FreePort(t testing.TB) string {
	t.Helper()
	_, port, _ := net.SplitHostPort(FreeAddr(t, "127.0.0.1"))
	return port
}

// portPool allocates each port at most once, without conflicts between test processes. A process reserves a block
// of ports by listening on the block's first port.
type portPool struct {
	mu     sync.Mutex // guards the fields below
	blocks []net.Listener
	next   int // next port to try in the newest block
	end    int
}

// The range is below the ephemeral ports (ip_local_port_range), so that no outgoing connection takes a server's
// port while the server is down.
const (
	firstPort     = 20_000
	lastPort      = 32_000
	portsPerBlock = 400
)

// allocate returns an address with the given loopback IP and a currently unused port.
func (p *portPool) allocate(ip string) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		for ; p.next < p.end; p.next++ {
			if addr := hostPort(ip, p.next); CanListen(addr) {
				p.next++
				return addr, nil
			}
		}
		if err := p.reserveBlock(); err != nil {
			return "", err
		}
	}
}

// reserveBlock reserves a new block of ports. The caller must hold p.mu.
func (p *portPool) reserveBlock() error {
	var err error
	for range 1000 {
		first := firstPort + rand.IntN((lastPort-firstPort)/portsPerBlock)*portsPerBlock
		var l net.Listener
		if l, err = net.Listen("tcp", hostPort("127.0.0.1", first)); err == nil {
			p.blocks = append(p.blocks, l)
			p.next, p.end = first+1, first+portsPerBlock
			return nil
		}
	}
	return fmt.Errorf("no port of loopback is free: %w", err)
}

func hostPort(ip string, port int) string { return net.JoinHostPort(ip, strconv.Itoa(port)) }

// CanListen reports whether it is possible to listen on addr, an IPv4 address with a TCP port.
//
// It binds a socket, but does not listen. Go's first use of os/exec forks without taking ForkLock, and that child
// would keep a listener open after the check. With SO_REUSEADDR, a socket that is only bound blocks no listener.
func CanListen(addr string) bool {
	local := netip.MustParseAddrPort(addr)
	syscall.ForkLock.RLock() // the socket is not closed on exec
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return false
	}
	return syscall.Bind(fd, &syscall.SockaddrInet4{Addr: local.Addr().As4(), Port: int(local.Port())}) == nil
}

// CheckListening returns an error unless a TCP connection to addr succeeds.
func CheckListening(addr string) error {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return err
	}
	return c.Close()
}

// listenWithRetry listens on an address that this process has used before, retrying on EADDRINUSE. A child forked
// in the meantime holds the old listener until exec, which can take a while on a busy machine.
//
// The receive buffer is enlarged to hold several 64 KiB loopback segments. The default buffer holds only one, so a
// slow reader would get the next only when a TCP timer fires, after one second, then two, four and so on.
func listenWithRetry(addr string) (net.Listener, error) {
	c := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return c.Control(growReceiveBuffer) }}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		l, err := c.Listen(context.Background(), "tcp", addr)
		if err == nil || !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(deadline) {
			return l, err
		}
	}
}
