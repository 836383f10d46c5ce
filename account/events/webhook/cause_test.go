package webhook

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"bsmtpd/account/events"
)

func TestCauseDependsOnTheErrorAndNotOnItsText(t *testing.T) {
	for want, err := range map[events.Cause]error{
		events.CauseOther:       errors.New("connection refused: TLS timeout"),
		events.CauseRefused:     &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED},
		events.CauseUnreachable: &net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH},
		events.CauseTimeout:     context.DeadlineExceeded,
		events.CauseTLS:         tls.RecordHeaderError{},
		events.CauseLost:        io.EOF,
	} {
		if got := causeOf(err); got != want {
			t.Errorf("%q: got %q, want %q", err, got, want)
		}
	}
}
