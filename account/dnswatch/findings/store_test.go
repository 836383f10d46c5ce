package findings_test

import (
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// addRecords stores four records and returns their keys in order. One login is a prefix of another.
func (f *fixture) addRecords() []findings.Key {
	f.t.Helper()
	keys := []findings.Key{{Login: "al", Domain: "z.example"}, {Login: "alice", Domain: "a.example"},
		{Login: "alice", Domain: "b.example"}, {Login: "bob", Domain: "c.example"}}
	for _, k := range keys {
		f.observe(k, badMX)
	}
	return keys
}

func (f *fixture) scanProgress() findings.ScanProgress {
	f.t.Helper()
	progress, err := f.reader.ScanProgress()
	f.must(err)
	return progress
}

// Two leaders that found the same fault must not both send the notice, even at the same instant.
func TestStaleWriteConflicts(t *testing.T) {
	f := newFixture(t)
	f.confirm(domain, badMX)
	update := findings.Update{Status: f.read(domain).AfterNotice(findings.NoticeChange, f.now), Notice: findings.NoticeChange, CountsTowardLimit: true}
	f.must(f.write(update, true))
	wantKind(t, "second write", f.write(update, true), mail.Conflict)
}

func TestChangedOwnershipConflicts(t *testing.T) {
	f := newFixture(t)
	fault := f.read(domain).AfterCheck(findings.Findings{badMX}, f.now, f.settings)
	wantKind(t, "fault of a removed domain", f.write(findings.Update{Status: fault}, false), mail.Conflict)

	f.removeDomain(domain)
	removal := findings.Update{Status: f.read(domain).AfterNotice(findings.NoticeRemoval, f.now), Notice: findings.NoticeRemoval}
	wantKind(t, "removal notice for a domain that was added again", f.write(removal, true), mail.Conflict)
}

func TestOversizedRecordIsRejected(t *testing.T) {
	f := newFixture(t)
	status := f.read(domain).AfterCheck(findings.Findings{mx(findings.MXElsewhere, strings.Repeat("x", 256<<10))}, f.now, f.settings)
	wantKind(t, "write", f.write(findings.Update{Status: status}, true), mail.Limit)
}

func TestEqualDetectsWhetherAWriteIsNeeded(t *testing.T) {
	f := newFixture(t)
	if status := (findings.DomainStatus{Added: f.added}); !status.Equal(f.read(domain)) {
		t.Error("two empty records differ")
	}
	f.confirm(domain, badMX)
	f.advance(day)
	stored := f.read(domain)
	if status := stored.AfterCheck(findings.Findings{badMX}, f.now, f.settings); !status.Equal(stored) {
		t.Errorf("an unchanged result changed the record: %+v", status)
	}
	if status := stored.AfterCheck(findings.Findings{goodMX}, f.now, f.settings); status.Equal(stored) {
		t.Error("a changed result left the record equal")
	}
}

func TestStatusesPaging(t *testing.T) {
	f := newFixture(t)
	keys := f.addRecords()
	for _, tc := range []struct {
		name  string
		login mail.Login
		after findings.Key
		want  []findings.Key
	}{
		{"all", "", findings.Key{}, keys},
		{"after a cursor", "", keys[1], keys[2:]},
		{"one account", "alice", findings.Key{}, keys[1:3]},
		{"login is a prefix of another", "al", findings.Key{}, keys[:1]},
		{"cursor within the account", "alice", keys[1], keys[2:3]},
		{"cursor beyond the account", "alice", keys[3], nil},
	} {
		if got := f.keys(tc.login, tc.after); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestCorruptRecordIsIgnoredAndReplaced(t *testing.T) {
	f := newFixture(t)
	f.confirm(domain, badMX)
	f.must(f.update(func(tx kv.Tx) error { return tx.Set([]byte("dns/alice\x00example.org"), []byte{0xff}) }))
	f.wantNoRecords()
	f.observe(domain, badMX)
	f.wantState(findings.StateUnconfirmed, f.now)
}

func TestDeleteAccountKeepsOtherAccounts(t *testing.T) {
	f := newFixture(t)
	keys := f.addRecords()
	f.must(f.update(func(tx kv.Tx) error { return findings.RecordKinds.DeleteAccount(tx, "al") }))
	if got := f.keys("", findings.Key{}); !slices.Equal(got, keys[1:]) {
		t.Errorf("remaining records = %v, want %v", got, keys[1:])
	}
}

func TestScanPositionAdvancesAndRestarts(t *testing.T) {
	f := newFixture(t)
	position := findings.ScanProgress{Started: f.now, Domains: 10, Checked: 4, Cursor: "d.example", LastCompleted: f.now.Add(-day)}
	f.must(f.update(findings.AdvanceScan{To: position}.Apply))
	if got := f.scanProgress(); got != position {
		t.Errorf("position = %+v, want %+v", got, position)
	}

	f.must(f.decide(findings.ActionRescan))
	if got, want := f.scanProgress(), (findings.ScanProgress{Domains: 10, LastCompleted: position.LastCompleted}); got != want {
		t.Errorf("position after a restart = %+v, want %+v", got, want)
	}
	wantKind(t, "advance from the old position", f.update(findings.AdvanceScan{From: position, To: position}.Apply), mail.Conflict)
}
