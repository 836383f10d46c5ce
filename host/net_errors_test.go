package host

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
)

func TestSimplifyError(t *testing.T) {
	opError := func(op, name string, e syscall.Errno) error {
		return &net.OpError{Op: op, Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 25}, Err: os.NewSyscallError(name, e)}
	}
	for want, err := range map[string]error{
		"connection refused":                              opError("dial", "connect", syscall.ECONNREFUSED),
		"no route to host":                                opError("dial", "connect", syscall.EHOSTUNREACH),
		"connection reset by peer":                        opError("read", "read", syscall.ECONNRESET),
		"broken pipe":                                     opError("write", "write", syscall.EPIPE),
		"timed out waiting for a response":                &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded},
		"use of closed network connection":                &net.OpError{Op: "read", Net: "tcp", Err: net.ErrClosed},
		"connection closed by the remote host":            fmt.Errorf("x: %w", io.EOF),
		"the name or record does not exist in DNS":        &net.DNSError{Err: "no such host", Name: "a.example", Server: "192.0.2.53:53", IsNotFound: true},
		"the DNS lookup timed out":                        &net.DNSError{Err: "i/o timeout", Name: "a.example", Server: "192.0.2.53:53", IsTimeout: true},
		"DNS: server misbehaving":                         &net.DNSError{Err: "server misbehaving", Name: "a.example"},
		"the server did not respond with a TLS handshake": tls.RecordHeaderError{Msg: "first record does not look like a TLS handshake"},
		"TLS alert from the server: handshake failure":    &net.OpError{Op: "remote error", Err: tls.AlertError(40)},
		"certificate signed by unknown authority":         x509.UnknownAuthorityError{},
		"something else":                                  errors.New("something else"),
	} {
		if got := SimplifyError(err); got.Error() != want || !errors.Is(got, err) {
			t.Errorf("%v is said as %q, want %q", err, got, want)
		}
	}
	if SimplifyError(nil) != nil {
		t.Error("no failure became one")
	}
	_, err := System().Net.Dial(context.Background(), "tcp", netip.Addr{}, "127.0.0.1:1") // closed port
	if got := SimplifyError(err); got.Error() != "connection refused" {
		t.Errorf("the system's own refusal is said as %q", got)
	}
}
