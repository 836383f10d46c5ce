package diagnose

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// classifyReason matches error text, so it must stay in step with the wording of host.SimplifyError.
func TestClassifyReasonRecognizesTimeouts(t *testing.T) {
	for _, err := range []error{os.ErrDeadlineExceeded, context.DeadlineExceeded, syscall.ETIMEDOUT, &net.DNSError{IsTimeout: true}} {
		text := host.SimplifyError(&net.OpError{Op: "dial", Net: "tcp", Err: err}).Error()
		if got := classifyReason(text, true); got != wire.WaitsTimeout {
			t.Errorf("classifyReason(%q) = %q, want %q", text, got, wire.WaitsTimeout)
		}
	}
}
