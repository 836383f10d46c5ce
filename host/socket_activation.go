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
	firstInheritedFD = 3 // after stdin, stdout and stderr
	maxInheritedFDs  = 256
)

// InheritedSockets is a Net that supports socket activation (sd_listen_fds(3)). Listening on the address of a
// socket that the service manager has bound returns that socket.
type InheritedSockets struct {
	Net

	mu     sync.Mutex // guards unused
	unused []inheritedSocket
}

type inheritedSocket struct {
	network    string // tcp or udp
	addr       netip.AddrPort
	listener   net.Listener
	packetConn net.PacketConn
}

// InheritSockets takes over the sockets passed by the service manager. pid and count are the values of LISTEN_PID
// and LISTEN_FDS. If pid names another process, no sockets are inherited.
func InheritSockets(n Net, pid, count string) (*InheritedSockets, error) {
	socks := &InheritedSockets{Net: n}
	if pid != strconv.Itoa(os.Getpid()) {
		return socks, nil
	}
	numFDs, err := strconv.Atoi(count)
	if err != nil || numFDs < 0 || numFDs > maxInheritedFDs {
		return nil, fmt.Errorf("invalid LISTEN_FDS %q: expected the number of inherited sockets, at most %d", count, maxInheritedFDs)
	}
	for fd := firstInheritedFD; fd < firstInheritedFD+numFDs; fd++ {
		s, err := inheritSocket(fd)
		if err != nil {
			return nil, fmt.Errorf("inherited socket %d of %d (LISTEN_FDS) %w", fd-firstInheritedFD+1, numFDs, err)
		}
		socks.unused = append(socks.unused, s)
	}
	return socks, nil
}

func inheritSocket(fd int) (s inheritedSocket, err error) {
	sockType, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil {
		return s, fmt.Errorf("is not a socket: %w", err)
	}
	if listening, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); sockType == unix.SOCK_STREAM && err == nil && listening == 0 {
		return s, errors.New("is not a listening socket: set Accept=no in the socket unit")
	}
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close() // package net duplicates the descriptor with close-on-exec set
	var addr net.Addr
	if sockType == unix.SOCK_DGRAM {
		if s.packetConn, err = net.FilePacketConn(f); err == nil {
			addr = s.packetConn.LocalAddr()
		}
	} else if s.listener, err = net.FileListener(f); err == nil {
		addr = s.listener.Addr()
	}
	if err != nil {
		return s, fmt.Errorf("cannot be used: %w", err)
	}
	s.network = addr.Network()
	if s.addr, err = netip.ParseAddrPort(addr.String()); err != nil {
		return s, fmt.Errorf("is bound to %s, but only TCP and UDP are supported: remove it from the socket unit", addr)
	}
	return s, nil
}

// take removes and returns the unused socket for an address. As in package net, 0.0.0.0, :: and an empty host are
// equivalent, but an exact match is preferred.
func (socks *InheritedSockets) take(network, address string) (s inheritedSocket, found bool) {
	socks.mu.Lock()
	defer socks.mu.Unlock()
	if len(socks.unused) == 0 {
		return s, false
	}
	want, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return s, false
	}
	ip, best := want.AddrPort().Addr().Unmap().WithZone(""), -1
	for i, s := range socks.unused {
		if s.network != network || int(s.addr.Port()) != want.Port {
			continue
		}
		if boundIP := s.addr.Addr().WithZone(""); boundIP == ip || best < 0 && boundIP.IsUnspecified() && (ip.IsUnspecified() || !ip.IsValid()) {
			best = i
		}
	}
	if best < 0 {
		return s, false
	}
	s = socks.unused[best]
	socks.unused = slices.Delete(socks.unused, best, best+1)
	return s, true
}

// Listen implements Net.
func (socks *InheritedSockets) Listen(network, address string) (net.Listener, error) {
	if s, found := socks.take(network, address); found {
		return s.listener, nil
	}
	l, err := socks.Net.Listen(network, address)
	return l, socks.addMismatchHint(network, address, err)
}

// ListenPacket implements Net.
func (socks *InheritedSockets) ListenPacket(network, address string) (net.PacketConn, error) {
	if s, found := socks.take(network, address); found {
		return withPacketInfo(s.packetConn), nil
	}
	c, err := socks.Net.ListenPacket(network, address)
	return c, socks.addMismatchHint(network, address, err)
}

// addMismatchHint adds a hint to err if an unused inherited socket has the same port as address.
func (socks *InheritedSockets) addMismatchHint(network, address string, err error) error {
	socks.mu.Lock()
	defer socks.mu.Unlock()
	_, port, _ := net.SplitHostPort(address)
	for _, s := range socks.unused {
		if err != nil && s.network == network && strconv.Itoa(int(s.addr.Port())) == port {
			return fmt.Errorf("%w (the inherited socket is bound to %s: use the same address here and in the socket unit)", err, s.addr)
		}
	}
	return err
}

// CheckAllUsed returns an error if an inherited socket has no listener. Clients that connect to such a socket would
// wait forever.
func (socks *InheritedSockets) CheckAllUsed() (err error) {
	socks.mu.Lock()
	defer socks.mu.Unlock()
	for _, s := range socks.unused {
		err = errors.Join(err, fmt.Errorf("inherited socket %s/%s matches no listener: add its address to a setting such as smtpd.listen, or remove it from the socket unit", s.addr, s.network))
	}
	return err
}
