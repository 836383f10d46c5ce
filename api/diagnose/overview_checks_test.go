package diagnose

import (
	"strings"
	"testing"

	"bsmtpd/delivery/ippool"
)

func TestDescribeIPFault(t *testing.T) {
	for _, c := range []struct {
		fault           ippool.Fault
		problem, advice string
	}{
		{ippool.Blocklisted, "is listed on a DNSBL", "request delisting"},
		{ippool.Blocked, "is blocked by a receiver", "request delisting"},
		{ippool.BadReverseDNS, "has mismatched reverse DNS", "PTR record"},
		{ippool.NotLocal, "is not assigned to a network interface", "Add the address"},
	} {
		if problem, advice := describeIPFault(c.fault.String()); problem != c.problem || !strings.Contains(advice, c.advice) {
			t.Errorf("%s: got %q, %q; want %q and advice containing %q", c.fault, problem, advice, c.problem, c.advice)
		}
	}
	// A newer node may report a fault that this version does not know.
	if problem, advice := describeIPFault("throttled"); problem != "is throttled" || advice != "" {
		t.Errorf("unknown fault: got %q, %q; want its name and no advice", problem, advice)
	}
}
