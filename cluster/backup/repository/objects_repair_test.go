package repository_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/objects/objrepair"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// wantDamage checks the messages that a report lists for each object, and the number of marked packs.
func (s *server) wantDamage(r objrepair.Result, want map[string][]mail.ID) {
	s.t.Helper()
	for _, o := range r.Objects {
		var ids []mail.ID
		for _, m := range o.Messages {
			ids = append(ids, m.ID)
		}
		if !slices.Equal(ids, want[o.Name]) {
			s.t.Errorf("%s affects %v, want %v", o.Name, ids, want[o.Name])
		}
	}
	if marked := s.totals().DamagedPacks; len(r.Objects) != len(want) || marked != int64(len(want)) {
		s.t.Errorf("%d objects are reported and %d marked, want %d", len(r.Objects), marked, len(want))
	}
}

func (s *server) verifyObjects(depth objscan.Depth) objrepair.Result {
	s.t.Helper()
	result, err := objrepair.Job{Cluster: s.node}.Verify(s.t.Context(), depth)
	must(s.t, err)
	return result
}

func TestVerifyObjectsRecordsAndClearsDamage(t *testing.T) {
	s := newServerWithObjects(t)
	s.addRemote(1, 1000)
	gone, missing := s.addRemote(2, 1000)
	ids, corrupt := s.addRemote(3, 1000)
	intact := s.objects.clone()
	if s.wantDamage(s.verifyObjects(objscan.Quick), nil); s.objects.gets.Load() != 0 {
		t.Error("a quick check read intact objects")
	}

	s.objects.memStore = newStore()
	_, err := objrepair.Job{Cluster: s.node}.Verify(t.Context(), objscan.Full)
	wantError(t, err, mail.Unavailable, testMarker)
	s.wantDamage(objrepair.Result{}, nil)

	s.objects.memStore = intact.clone()
	s.deleteObject(missing)
	s.objects.edit(corrupt, flipMiddle)
	s.wantDamage(s.verifyObjects(objscan.Quick), map[string][]mail.ID{missing: gone})
	for _, depth := range []objscan.Depth{objscan.Full, objscan.Quick} {
		s.wantDamage(s.verifyObjects(depth), map[string][]mail.ID{missing: gone, corrupt: ids[1:2]})
	}

	s.objects.memStore = intact
	result := s.verifyObjects(objscan.Quick)
	if s.wantDamage(result, nil); result.Cleared != 2 {
		t.Errorf("cleared %d marks, want 2", result.Cleared)
	}
}

func TestRestoreObjectsSearchesAllBackups(t *testing.T) {
	s, store := newServerWithObjects(t), newStore()
	_, corrupt := s.addRemote(3, 1000)
	older := s.backup(store)
	s.objects.edit(corrupt, flipMiddle)
	saved, other := s.add(1, 500_000), newStore()
	must(t, other.Put(t.Context(), "config", store.objects["config"].data))
	newer := s.backup(other) // lacks the corrupt chunk
	maps.Copy(store.objects, other.objects)
	unsaved := s.add(1, 1000)
	missing := s.upload(s.chunksOf(saved[0], unsaved[0])...)
	s.deleteObject(missing)
	s.verifyObjects(objscan.Full)

	full := errors.New("the disk is full")
	o := objrepair.RestoreOptions{Depth: objscan.Quick, Repository: open(t, store, s.keyring), Backups: []string{"19990101", newer.ID, older.ID},
		CheckSpace: func() error { return full }}
	_, err := objrepair.Job{Cluster: s.node}.Restore(t.Context(), o)
	wantError(t, err, mail.LowSpace, full.Error())

	full = nil
	result, err := objrepair.Job{Cluster: s.node}.Restore(t.Context(), o)
	must(t, err)
	s.wantDamage(result.Result, map[string][]mail.ID{missing: unsaved})
	if wantWarning(t, result.Warnings, "19990101 was skipped"); result.Chunks != 4 || result.Repaired != 1 || len(result.Backups) != 2 {
		t.Errorf("result: %+v", result)
	}

	o.Depth = objscan.AssumeLost
	_, err = objrepair.Job{Cluster: s.node}.Restore(t.Context(), o)
	wantError(t, err, mail.Conflict, "is not lost")
	s.objects.memStore = newStore()
	_, err = objrepair.Job{Cluster: s.node}.Restore(t.Context(), o)
	must(t, err)
	s.wantLocalMail(unsaved...)
}

func TestRepairKeepsMailWhileABackupLacksItsKey(t *testing.T) {
	s, store := newServerWithObjects(t), newStore()
	_, missing := s.addRemote(1, 1000)
	s.deleteObject(missing)
	o := objrepair.RepairOptions{RemoveLost: true, By: "test", Reclaim: func(context.Context) error { return nil },
		Backups:    []string{newServer(t, testKeyring(1)).backup(store).ID},
		Repository: open(t, store, s.keyring)}
	result, err := objrepair.Job{Cluster: s.node}.Repair(t.Context(), o)
	if wantError(t, err, mail.Conflict, "missing key"); result.Removed != 0 || result.Messages != 1 {
		t.Errorf("result: %+v", result)
	}
}

func TestBackupThatLacksOnlyRemovedMailIsComplete(t *testing.T) {
	s, store := newServerWithObjects(t), newStore()
	s.add(1, 1000)
	ids, missing := s.addRemote(2, 1000)
	s.deleteObject(missing)
	var items []spool.Item
	for _, m := range s.verifyObjects(objscan.Quick).Objects[0].Messages {
		items = append(items, spool.Item{Queue: spool.QueueName(m.Queue), ID: m.ID})
	}
	for i, want := range []int64{2, 0} {
		_, err := s.node.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: items[i : i+1], By: "test"})
		must(t, err)
		result, err := s.tryBackup(store)
		must(t, err)
		verified, err := open(t, store, s.keyring).Verify(t.Context(), repository.VerifyOptions{Backups: []string{result.ID}})
		must(t, err)
		disk, restored, err := tryRestore(t, open(t, store, s.keyring), result.ID, repository.RestoreOptions{})
		must(t, err)
		if result.LostChunks != want || verified.OK() != (want == 0) || int64(restored.LostBodies) != want {
			t.Errorf("after %d removals: %+v, %+v, %+v", i+1, result, verified, restored.Loss)
		}
		startServer(t, disk, s.keyring, s.mail).wantLocalMail(ids...)
	}
}
