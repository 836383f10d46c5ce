package machine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
)

// Without DNS monitoring, the server sends a notice about SPF only, and tracks it in a separate record.
func TestSPFNoticeIsNotRepeatedWithoutMonitoring(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	status := findings.DomainStatus{Login: "anna", Domain: "a.example", Notified: findings.Findings{{Kind: findings.SPF, Name: "a.example", Verdict: findings.NoSPF}}}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), cmd(domainOfKind("a.example", directory.KindPush)),
		cmd(RecordDNSCheck{Update: findings.Update{Status: status, Notice: findings.NoticeChange, CountsTowardLimit: true}}), cmd(findings.AdvanceScan{To: findings.ScanProgress{Started: 1000}})))
	problem, err := relay.Reader{R: r.db}.SPFProblem("anna", "a.example")
	if notify, _ := problem.Diff(true, 3000); err != nil || notify {
		t.Errorf("%+v, %v", problem, err)
	}
}
