package host

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	firstHanded = 3 // behind stdin, stdout and stderr
	maxHanded   = 256
)

// Handed is a Net that has the sockets which a service manager has bound for this process
// (sd_listen_fds(3)). Who listens on the address of one gets it.
type Handed struct {
	Net

	mu   sync.Mutex // guards left
	left []handed
}

type handed struct {
	network string // tcp or udp
	at      netip.AddrPort
	stream  net.Listener
	packets net.PacketConn
}

// TakeHanded takes them, by the values of LISTEN_PID and LISTEN_FDS. Those that were meant for another
// process are none.
func TakeHanded(n Net, pid, count string) (*Handed, error) {
	h := &Handed{Net: n}
	if pid != strconv.Itoa(os.Getpid()) {
		return h, nil
	}
	many, err := strconv.Atoi(count)
	if err != nil || many < 0 || many > maxHanded {
		return nil, fmt.Errorf("invalid LISTEN_FDS %q: expected the number of inherited sockets, at most %d", count, maxHanded)
	}
	for fd := firstHanded; fd < firstHanded+many; fd++ {
		s, err := takeSocket(fd)
		if err != nil {
			return nil, fmt.Errorf("inherited socket %d of %d (LISTEN_FDS) %w", fd-firstHanded+1, many, err)
		}
		h.left = append(h.left, s)
	}
	return h, nil
}

func takeSocket(fd int) (s handed, err error) {
	kind, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil {
		return s, fmt.Errorf("is not a socket: %w", err)
	}
	if listens, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); kind == unix.SOCK_STREAM && err == nil && listens == 0 {
		return s, errors.New("is not a listening socket: set Accept=no in the socket unit")
	}
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close() // package net makes a copy, which no child gets
	var at net.Addr
	if kind == unix.SOCK_DGRAM {
		if s.packets, err = net.FilePacketConn(f); err == nil {
			at = s.packets.LocalAddr()
		}
	} else if s.stream, err = net.FileListener(f); err == nil {
		at = s.stream.Addr()
	}
	if err != nil {
		return s, fmt.Errorf("cannot be used: %w", err)
	}
	s.network = at.Network()
	if s.at, err = netip.ParseAddrPort(at.String()); err != nil {
		return s, fmt.Errorf("is bound to %s, but only TCP and UDP are supported: remove it from the socket unit", at)
	}
	return s, nil
}

// take gives the socket for an address. 0.0.0.0, :: and no host stand for each other, as they do
// for package net, unless there is a socket for each.
func (h *Handed) take(network, address string) (s handed, found bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.left) == 0 {
		return s, false
	}
	want, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return s, false
	}
	ip, best := want.AddrPort().Addr().Unmap().WithZone(""), -1
	for i, s := range h.left {
		if s.network != network || int(s.at.Port()) != want.Port {
			continue
		}
		if has := s.at.Addr().WithZone(""); has == ip || best < 0 && has.IsUnspecified() && (ip.IsUnspecified() || !ip.IsValid()) {
			best = i
		}
	}
	if best < 0 {
		return s, false
	}
	s = h.left[best]
	h.left = slices.Delete(h.left, best, best+1)
	return s, true
}

// Listen implements Net.
func (h *Handed) Listen(network, address string) (net.Listener, error) {
	if s, found := h.take(network, address); found {
		return s.stream, nil
	}
	l, err := h.Net.Listen(network, address)
	return l, h.nearly(network, address, err)
}

// ListenPacket implements Net.
func (h *Handed) ListenPacket(network, address string) (net.PacketConn, error) {
	if s, found := h.take(network, address); found {
		return answerAsAsked(s.packets), nil
	}
	c, err := h.Net.ListenPacket(network, address)
	return c, h.nearly(network, address, err)
}

// nearly adds to the error of an address the socket that may have been meant for it.
func (h *Handed) nearly(network, address string, err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, port, _ := net.SplitHostPort(address)
	for _, s := range h.left {
		if err != nil && s.network == network && strconv.Itoa(int(s.at.Port())) == port {
			return fmt.Errorf("%w (the inherited socket is bound to %s: use the same address here and in the socket unit)", err, s.at)
		}
	}
	return err
}

// Unused is an error if nobody has listened on one of the sockets: who connects there would wait for ever.
func (h *Handed) Unused() (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.left {
		err = errors.Join(err, fmt.Errorf("inherited socket %s/%s matches no listener: add its address to a setting such as smtpd.listen, or remove it from the socket unit", s.at, s.network))
	}
	return err
}
