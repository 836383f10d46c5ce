package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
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

// portPool gives each port away once, and none that another process of tests gives away:
// each has parts of the range to itself for as long as it listens on the first port there.
type portPool struct {
	mu     sync.Mutex // guards the rest
	blocks []net.Listener
	next   int // in the newest part
	end    int
}

// The range is below the ports that the system gives to clients (ip_local_port_range), so
// that no connection takes one while the server that has it is down.
const (
	firstPort     = 20_000
	lastPort      = 32_000
	portsPerBlock = 400
)

// allocate is an address with this IP, one of loopback, and a port on which nobody listens now.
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

// reserveBlock takes a part of the range. The lock is held.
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

// CanListen reports whether one can listen there. No program begins meanwhile: until it is
// executed it would have the listener, too, and who is to have the address could not.
func CanListen(addr string) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	return l.Close() == nil
}

// CheckListening returns an error unless a TCP connection to addr succeeds.
func CheckListening(addr string) error {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return err
	}
	return c.Close()
}

// listenWithRetry listens where this process has listened before. Each program that it started
// meanwhile has that listener until it is executed, on a busy machine for a while.
//
// The buffer for what arrives holds several segments of loopback, each of 64 KiB. In the usual
// one there is room for one, and a server that reads slowly gets the next only when a timer of
// the system fires, after a second, two, four and so on.
func listenWithRetry(addr string) (net.Listener, error) {
	c := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return c.Control(growReceiveBuffer) }}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		l, err := c.Listen(context.Background(), "tcp", addr)
		if err == nil || !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(deadline) {
			return l, err
		}
	}
}
