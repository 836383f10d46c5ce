package repository_test

import (
	"strings"
	"testing"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A node drops damaged audit records, which also removes them from open snapshots.
func TestRecordsThatAreDroppedDuringABackup(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(2, 1000)
	var db *kv.Store
	store.before = func(op, name string) error {
		if db == nil || op != "put" || !strings.HasPrefix(name, "index/") {
			return nil
		}
		return db.Drop(kv.Prefix("z/"))
	}
	snapshots := 0
	result, err := createFrom(t.Context(), store, intercept(s.source(), func(snapshot *dump.Source, pinned bool) {
		if pinned {
			db, snapshots = snapshot.Live.(*kv.Store), snapshots+1
		}
	}))
	must(t, err)
	wantBackup(t, open(t, store, s.keyring), result.ID, s.mail)
	if wantNoGarbage(t, store, s.keyring); snapshots != 2 {
		t.Errorf("the state was copied %d times, want 2", snapshots)
	}
}

// A backup is paused after writing its manifest, and a prune removes its predecessor.
func TestPausedBackupSurvivesThePruneThatCountedIt(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(2, 1000)
	s.backup(store)
	writer := &memStore{contents: store.contents, after: func(op, name string) error {
		if op == "put" && strings.HasPrefix(name, "backups/") {
			store.age()
			prune(t, open(t, store, s.keyring), keepLast(1))
		}
		return nil
	}}
	if _, err := s.tryBackup(writer); err != nil {
		t.Errorf("%v; the remaining backups are %q", err, store.names("backups/"))
	}
	wantBackup(t, open(t, store, s.keyring), "", s.mail)
	wantNoGarbage(t, store, s.keyring)
}

// A backup is paused before writing a checkpoint. A prune expires its lock, and deletes its packs only after the next
// backup has finished.
func TestLateCheckpointIsNotReused(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.backup(store) // prune deletes no packs in a repository without a backup
	s.add(5, testPackBytes)
	deleting, resume, pruned := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	pruner := &memStore{contents: store.contents}
	pruner.before = func(op, name string) error {
		if op == "delete" && strings.HasPrefix(name, "packs/") {
			pruner.before = nil
			close(deleting)
			<-resume
		}
		return nil
	}
	writer := &memStore{contents: store.contents, before: func(op, name string) error {
		if op == "put" && strings.HasPrefix(name, "checkpoints/") {
			store.age()
			r := open(t, pruner, s.keyring)
			go func() {
				_, err := r.Prune(t.Context(), repository.PruneOptions{})
				pruned <- err
			}()
			<-deleting
		}
		return nil
	}}
	_, err := s.tryBackup(writer)
	wantError(t, err, mail.Conflict, "its lock has expired")
	next := s.backup(store)
	close(resume)
	must(t, <-pruned)
	wantBackup(t, open(t, store, s.keyring), next.ID, s.mail)
}
