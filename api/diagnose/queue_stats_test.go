package diagnose

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
)

func TestClassifyFaultRecognizesTimeouts(t *testing.T) {
	for _, err := range []error{os.ErrDeadlineExceeded, context.DeadlineExceeded, syscall.ETIMEDOUT, &net.DNSError{IsTimeout: true}} {
		err = host.SimplifyError(&net.OpError{Op: "dial", Net: "tcp", Err: err})
		for _, last := range []fault.Info{smtpclient.FaultOf(err), fault.LegacyInfo(err.Error(), "", "")} {
			if got := classifyFault(last, true); got != wire.WaitsTimeout {
				t.Errorf("%q with %+v is %q, want %q", err, last, got, wire.WaitsTimeout)
			}
		}
	}
}
