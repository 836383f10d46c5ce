package machine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
)

// The older build sends a notice about SPF only, and tracks it in a separate record.
func TestSPFNoticeIsNotRepeatedAfterDowngrade(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	status := findings.DomainStatus{Login: "anna", Domain: "a.example", Notified: findings.Findings{{Kind: findings.SPF, Name: "a.example", Verdict: findings.NoSPF}}}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), cmd(domainOfKind("a.example", directory.KindPush)),
		cmd(RecordDNSCheck{Update: findings.Update{Status: status, Notice: findings.NoticeChange, CountsTowardLimit: true}}), cmd(findings.AdvanceScan{To: findings.ScanProgress{Started: 1000}})))
	countRecords := func() (n int) {
		var err error
		for range r.db.Scan([]byte("dns"), []byte("dnt"), &err) {
			n++
		}
		return n
	}
	if countRecords() != 3 {
		t.Fatalf("the watch has %d rows", countRecords())
	}
	r.apply(2, entryOf(2000, cmd(Downgrade{Limit: DowngradeBatch})))
	problem, err := relay.Reader{R: r.db}.SPFProblem("anna", "a.example")
	if notify, _ := problem.Diff(true, 3000); err != nil || notify || countRecords() != 0 {
		t.Errorf("%+v, %v; %d rows are left", problem, err, countRecords())
	}
}

func TestOnlyWatchedDomainRemovalNeedsNewerProtocol(t *testing.T) {
	plain := directory.RemoveDomain{Name: "a.example"}
	if CheckProposal(plain, 1, "old") != nil || CheckProposal(RemoveWatchedDomain{plain}, 11, "old") == nil || CheckProposal(RecordDNSCheck{}, 11, "old") == nil {
		t.Error("an older build would write other rows, or be asked in vain")
	}
}
