package diagnose

import (
	"net"
	"strings"
	"testing"

	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail/smtpclient"
)

func TestDNSFailureIsNotAnSMTPFailure(t *testing.T) {
	for _, cause := range []*net.DNSError{{Err: "connection refused"}, {IsTimeout: true}} {
		err := host.SimplifyError(cause)
		advice := finding.Renderer{}.Check(finding.Bad(unreachableCode(err))).Advice
		class := classifyFault(smtpclient.FaultOf(err), true)
		if !strings.Contains(advice, "resolver") || class == wire.WaitsClosed {
			t.Errorf("%v: class %q, advice %q", err, class, advice)
		}
	}
}
