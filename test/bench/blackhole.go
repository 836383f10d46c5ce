package main

import (
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"
)

// blackHole is a TCP address at which connection attempts time out. Its listener never accepts and has a full
// backlog, so the kernel drops new SYN packets.
type blackHole struct {
	fd      int
	backlog []net.Conn // connections that keep the listen backlog full
}

func openBlackHole(addr string) (*blackHole, error) {
	a, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	syscall.CloseOnExec(fd)
	h := &blackHole{fd: fd}
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}); err != nil {
		h.close()
		return nil, err
	}
	if err := syscall.Listen(fd, 0); err != nil {
		h.close()
		return nil, err
	}
	for range 10 {
		c, err := net.DialTimeout("tcp", addr, 200*time.Millisecond)
		if err != nil {
			return h, nil
		}
		h.backlog = append(h.backlog, c)
	}
	h.close()
	return nil, fmt.Errorf("cannot make connections to %s time out", addr)
}

func (h *blackHole) close() {
	for _, c := range h.backlog {
		c.Close()
	}
	syscall.Close(h.fd)
}
