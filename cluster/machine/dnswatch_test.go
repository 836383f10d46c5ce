package machine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
)

// The release before has a letter about SPF alone, and goes by a row of its own.
func TestAfterAStepBackNobodyHearsOfHisSPFRecordAgain(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	row := findings.DomainStatus{Login: "anna", Domain: "a.example", Notified: findings.Findings{{Kind: findings.SPF, Name: "a.example", Verdict: findings.NoSPF}}}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), cmd(domainOfKind("a.example", directory.KindPush)),
		cmd(Looked{Note: findings.Update{Status: row, Notice: findings.NoticeChange, CountsTowardLimit: true}}), cmd(findings.AdvanceScan{To: findings.ScanProgress{Started: 1000}})))
	rows := func() (n int) {
		var err error
		for range r.db.Scan([]byte("dns"), []byte("dnt"), &err) {
			n++
		}
		return n
	}
	if rows() != 3 {
		t.Fatalf("the watch has %d rows", rows())
	}
	r.apply(2, entryOf(2000, cmd(StepBack{Most: BackRows})))
	was, err := relay.Reader{R: r.db}.SPFProblem("anna", "a.example")
	if news, _ := was.Diff(true, 3000); err != nil || news || rows() != 0 {
		t.Errorf("%+v, %v; %d rows are left", was, err, rows())
	}
}

func TestOnlyARemovalOfWhichTheOwnerHearsWaitsForOlderBuilds(t *testing.T) {
	plain := directory.RemoveDomain{Name: "a.example"}
	if MayPropose(plain, 1, "old") != nil || MayPropose(RemoveWatched{plain}, 11, "old") == nil || MayPropose(Looked{}, 11, "old") == nil {
		t.Error("an older build would write other rows, or be asked in vain")
	}
}
