package smtpclient

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// FaultOf describes an error of this package or of the network. Its Cause is never fault.None.
func FaultOf(err error) fault.Info {
	var info fault.Info
	if given, ok := errors.AsType[*fault.Error](err); ok {
		info = given.Info
	}
	info.Cause = cmp.Or(info.Cause, networkCause(err))
	info.TimedOut = info.TimedOut || isTimeout(err)
	return info
}

func networkCause(err error) fault.Cause {
	var dns *net.DNSError
	var op *net.OpError
	switch {
	case errors.Is(err, ErrNoSession):
		return fault.NoSession
	case errors.Is(err, ErrReassigned), errors.Is(err, ErrOccupied), errors.Is(err, ErrStaleRoute):
		return fault.Reassigned
	case host.IsNotFound(err):
		return fault.NoName
	case errors.As(err, &dns):
		return fault.DNS
	case errors.Is(err, syscall.ECONNREFUSED):
		return fault.Closed
	case isCertificateAlert(err):
		return fault.CertRefused
	case errors.As(err, &op) && op.Op == "remote error": // an alert, as crypto/tls reports it
		return fault.TLS
	case isLost(err):
		return fault.Lost
	}
	return fault.Other
}

// isLost reports whether the other side has closed or reset a connection.
func isLost(err error) bool {
	lost := []error{errClosed, io.EOF, io.ErrUnexpectedEOF, syscall.EPIPE, syscall.ECONNRESET}
	return slices.ContainsFunc(lost, func(target error) bool { return errors.Is(err, target) })
}

// timeoutError reports that one of this package's timeouts has expired.
type timeoutError string

func (e timeoutError) Error() string { return string(e) }

func isTimeout(err error) bool {
	var netErr net.Error
	if errors.As(err, &netErr) && netErr.Timeout() {
		return true
	}
	return errors.As(err, new(timeoutError))
}

// tlsError returns the error for a failed TLS negotiation.
func tlsError(err error) error {
	cause := cmp.Or(fault.CauseOf(err), fault.TLSFailed)
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		cause = fault.Unverified
	case isCertificateAlert(err):
		cause = fault.CertRefused
	}
	return fault.Wrap(cause, fmt.Errorf("TLS: %w", err))
}

// Fault describes the failure for the records of the attempt.
func (e *ConnectError) Fault() fault.Info {
	info := FaultOf(e.Err)
	if e.Reply.Code != 0 {
		info.ReplyClass = uint8(e.Reply.Code / 100)
	}
	isGeneral := info.Cause == fault.Other || info.Cause == fault.Lost
	switch {
	case !isGeneral:
	case e.dialFailed:
		info.Cause = fault.Unreachable
	case e.Reply.Code != 0:
		info.Cause = fault.Other
	case e.PolicyFailed:
		info.Cause = fault.TLS
	}
	info.Fallback = e.fallback
	return info
}

// RepairCause returns the cause if the failure lasts until the route or its server is corrected, and otherwise
// fault.None.
func (e *ConnectError) RepairCause() fault.Cause { return e.Fault().RepairCause() }

// AddFallback records that the target's fallback has failed too. A reply of the target is reported alone.
func (e *ConnectError) AddFallback(fallback *ConnectError) {
	if e.Reply.Code != 0 {
		return
	}
	e.fallback = fallback.Fault().Cause
	e.Err = fmt.Errorf("%w; fallback route: %s", e.Err, fallback.Error())
}

// AsReply returns the server's reply or, for a failure without one, a local reply with the error's text.
func (e *ConnectError) AsReply() mail.Reply {
	if e.Reply.Code != 0 {
		return e.Reply
	}
	return mail.Reply{Code: 530, Status: mail.Status{5, 7, 0}, Text: Printable(e.Error(), MaxReplyText)}
}
