package host

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
)

// SimplifyError rewords a network, TLS or DNS error for operators. It omits system call names, and also addresses,
// because the caller is better placed to name the relevant one. The result wraps err. Other errors are returned
// unchanged.
func SimplifyError(err error) error {
	if err == nil {
		return nil
	}
	return withText(err, describeError(err))
}

type simplifiedError struct {
	msg string
	err error
}

func (e *simplifiedError) Error() string { return e.msg }
func (e *simplifiedError) Unwrap() error { return e.err }

// ListenHint returns advice for the operator on how to fix an error from Listen.
func ListenHint(err error) string {
	switch {
	case errors.Is(err, syscall.EACCES):
		return "a port below 1024 requires CAP_NET_BIND_SERVICE (see bsmtpd.service), socket activation (see bsmtpd.socket), or " +
			"starting as root with node.user set"
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return "the address is not configured on this host"
	}
	return "stop the process using this address, or choose another address"
}

func describeError(err error) string {
	var (
		dns    *net.DNSError
		record tls.RecordHeaderError
		op     *net.OpError
		errno  syscall.Errno
	)
	switch {
	case err == nil:
		return ""
	case errors.As(err, &dns):
		return describeDNSError(dns)
	case errors.As(err, &record):
		return "the server did not respond with a TLS handshake"
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return "timed out waiting for a response"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed by the remote host"
	case errors.As(err, &op) && op.Op == "remote error": // a TLS alert
		return "TLS alert from the server: " + stripPackageNames(op.Err)
	case op != nil:
		return stripPackageNames(op.Err)
	}
	return stripPackageNames(err)
}

func describeDNSError(e *net.DNSError) string {
	switch {
	case errors.Is(e, ErrNoName), errors.Is(e, ErrNoRecord):
		return e.Err
	case e.IsNotFound:
		return "the name or record does not exist in DNS"
	case e.IsTimeout:
		return "the DNS lookup timed out"
	}
	return "DNS: " + e.Err
}
