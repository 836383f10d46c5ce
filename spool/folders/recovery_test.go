package folders_test

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// accountKey returns a key in the on-disk format that record_kinds.go declares.
func accountKey(prefix string) []byte { return []byte(prefix + string(login) + "\x00") }

func folderKey(id folders.FolderID) []byte {
	return binary.BigEndian.AppendUint32(accountKey("Cf/"), uint32(id))
}

func inboxEntryKey(uid folders.UID) []byte {
	return binary.BigEndian.AppendUint64(accountKey("Ce/"), uint64(folders.Inbox)<<32|uint64(uid))
}

// corrupt replaces an existing record with bytes that do not decode.
func (f *fixture) corrupt(key []byte) {
	f.t.Helper()
	if value, err := f.store.Get(key); value == nil {
		f.t.Fatalf("no record %q (error %v)", key, err)
	}
	f.check(f.run(func(tx *spool.Txn) error { return tx.Tx.Set(key, []byte{0xff}) }))
}

// A backup does not contain the UIDs that clients saw after it was made.
func TestUIDsSkipAheadAfterRestore(t *testing.T) {
	uidAfterRestore := func(backupAge time.Duration) folders.UID {
		f := newFixture(t)
		f.fillInbox(1)
		validity := f.folder("INBOX").UIDValidity
		f.advance(backupAge)
		for cluster, want := range map[string]bool{f.cluster: false, "cluster2": true} {
			if got, err := f.reader.IsFromOtherCluster(cluster); got != want || err != nil {
				t.Errorf("Foreign(%s) = %v, %v; want %v", cluster, got, err, want)
			}
		}
		f.check(f.run(folders.SetCluster{Cluster: "cluster2"}.Apply))
		next := f.folder("INBOX").UIDNext
		f.check(f.run(folders.SetCluster{Cluster: "cluster2"}.Apply)) // repeating it changes nothing
		f.fillInbox(2)
		f.wantUIDs("INBOX", 1, next, next+1)
		if got := f.folder("INBOX").UIDValidity; got != validity {
			t.Errorf("UIDVALIDITY = %d, want %d unchanged", got, validity)
		}
		return next
	}
	first, second := uidAfterRestore(0), uidAfterRestore(time.Hour)
	if first < 1<<20 || second <= first+1 {
		t.Errorf("first UID after a restore = %d, after a later restore = %d; want at least 2^20, then higher", first, second)
	}
}

func TestExhaustedUIDsDoNotWrapOrRejectMail(t *testing.T) {
	f := newUnopened(t)
	f.open()
	f.advance(70 * 365 * 24 * time.Hour) // makes the restore skip the whole UID range
	f.check(f.run(folders.SetCluster{Cluster: "cluster2"}.Apply))
	_, err := f.append(folders.Inbox, 0, folders.FlagSet{})
	wantKind(t, "append", err, mail.Limit)

	f.fillInbox(1)
	if !f.hasEffect(spool.EffectDamaged) {
		t.Error("the message without a UID was not reported to the operator")
	}
	f.wantStored(1)
	f.wantUIDs("INBOX")
}

func TestCorruptRecordsAreRepairedWithoutLosingMail(t *testing.T) {
	for name, key := range map[string][]byte{
		"account":       accountKey("Cb/"),
		"folder":        folderKey(folders.Inbox),
		"entry":         inboxEntryKey(1),
		"message index": binary.BigEndian.AppendUint64(append(accountKey("Cp/"), 'm'), 1),
		"progress":      accountKey("Cs/"),
		"UID epoch":     []byte("C/"),
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.fillInbox(2)
			f.move("INBOX", "Archive", 2)
			f.corrupt(key)
			if len(f.faults()) == 0 {
				t.Error("Verify did not report the corrupt record")
			}

			f.fillInbox(1)   // delivery must not wait for the repair
			f.stopTracking() // makes the next Index check every message
			f.open()

			wantSlice(t, "folders", f.names(), defaultNames...)
			f.wantUIDs("Archive", 1)
			if got := f.folder("INBOX").Messages; got != 2 {
				t.Errorf("INBOX has %d messages, want 2", got)
			}
		})
	}
}

func TestCorruptFolderGetsNewNameAndUIDValidity(t *testing.T) {
	f := newFixture(t)
	f.create("Work")
	f.fillInbox(1)
	f.move("INBOX", "Work", 1)
	old := f.folder("Work")
	f.corrupt(folderKey(old.ID))
	f.open()
	f.wantUIDs("Found 8", 1)
	if got := f.folder("Found 8").UIDValidity; got <= old.UIDValidity {
		t.Errorf("UIDVALIDITY = %d, want more than %d", got, old.UIDValidity)
	}
}

func TestVerifyReportsInconsistencies(t *testing.T) {
	for _, tc := range []struct {
		name   string
		damage func(*spool.Txn) error
		want   []string
	}{
		{"message without entry", func(tx *spool.Txn) error { return tx.Tx.Delete(inboxEntryKey(1)) }, []string{"records 1 messages", "is in no folder"}},
		{"entry without message", func(tx *spool.Txn) error {
			tx.OnChange = nil
			_, err := tx.RemoveCopies(spool.Item{Queue: mailbox, ID: 1}, []mail.Address{alice}, spool.RemoveOptions{Kind: spool.DispositionDeleted})
			return err
		}, []string{"is missing"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newUnopened(t)
			f.open()
			f.fillInbox(1)
			f.check(f.run(tc.damage))
			got := strings.Join(f.faults(), "\n")
			for _, want := range tc.want {
				if !strings.Contains(got, want) {
					t.Errorf("Verify reported %q, want %q", got, want)
				}
			}
		})
	}
}
