package main

import "testing"

func TestRspamdMustHaveScannedEveryMessage(t *testing.T) {
	const (
		skipped  = "rspamd_task_write_log: (default: F (no action): [0.00/15.00] [MIME_GOOD(-0.10){text/plain;}])\n"
		unsigned = "rspamd_task_write_log: (default: F (no action): [0.00/15.00] [DMARC_POLICY_ALLOW(-0.50){},R_SPF_ALLOW(-0.20){}])\n"
		signed   = "rspamd_task_write_log: (default: F (no action): [0.00/15.00] [DMARC_POLICY_ALLOW(-0.50){},R_DKIM_ALLOW(-0.20){},R_SPF_ALLOW(-0.20){}])\n"
	)
	for _, c := range []struct {
		name, log string
		queued    int
		ok        bool
	}{
		{"all scanned", signed + unsigned + unsigned, 3, true},
		{"nothing queued", "", 0, false},
		{"one not scanned", signed + unsigned, 3, false},
		{"one not authenticated", signed + unsigned + skipped, 3, false},
		{"no DKIM", unsigned + unsigned + unsigned, 3, false},
	} {
		if err := parseRspamdLog(c.log).checkScanned(c.queued); (err == nil) != c.ok {
			t.Errorf("%s: error %v, want success: %t", c.name, err, c.ok)
		}
	}
}
