package ownership

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// ageMarker rewrites the marker as release 1.0.0 has left it.
func (a *archive) ageMarker(t *testing.T) {
	_, m, err := a.Markers().fetch(t.Context(), "marker")
	if err != nil {
		t.Fatal(err)
	}
	m.OnDemand = false
	a.Store.Put(t.Context(), "marker", m.Encode())
}

func TestIdleClusterRarelyWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, first := newArchive("repo"), newServer(t, nil)
		for range 3 {
			node := &server{t: t, db: first.db, fs: first.fs}
			node.start(repo)
			time.Sleep(time.Minute + time.Second/7) // no two nodes check at the same instant
		}
		repo.with(func() { repo.writes = 0 })
		time.Sleep(4 * MaxTokenAge)
		repo.with(func() {
			if repo.writes != 4 {
				t.Errorf("%d writes in %s, want 4", repo.writes, 4*MaxTokenAge)
			}
		})
	})
}

func TestNothingIsWrittenOrDeletedBesideAnOldMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newArchive("repo")
		s := newServer(t, nil).start(repo)
		entry := s.add(repo)
		s.stop()
		repo.ageMarker(t)
		repo.writes = 0
		s.hasOldMember.Store(true)
		s.start(repo)
		time.Sleep(2 * MaxTokenAge)
		_, confirmErr := s.Confirm(t.Context(), repo)
		_, deleteErr := s.VerifyToDelete(t.Context(), repo)
		if mail.KindOf(confirmErr) != mail.Unavailable || mail.KindOf(deleteErr) != mail.Unavailable || repo.writes != 0 {
			t.Errorf("Confirm returned %v and VerifyToDelete %v, after %d writes", confirmErr, deleteErr, repo.writes)
		}
		s.hasOldMember.Store(false)
		s.wantKnown(repo, map[Entry]bool{entry: true, s.add(repo): true})
	})
}

func TestNoObjectCollectsVersionsWithoutBound(t *testing.T) {
	repo := newArchive("repo")
	repo.isLocked = true
	m := Marker{Claim: "claim", OnDemand: true}
	for range 3 * objstore.MaxOverwrites {
		m.Token = TokenAfter(m.Token, "random")
		err := repo.WriteMarker(t.Context(), nil, m)
		if data, _, _ := repo.ReadMarker(t.Context()); err != nil || string(data) != string(m.Encode()) {
			t.Fatalf("wrote %+v (%v), and read %s", m, err, data)
		}
	}
	for name, n := range repo.versions {
		if n > objstore.MaxOverwrites+1 {
			t.Errorf("%s has %d versions", name, n)
		}
	}
	if l, _ := repo.Markers().list(t.Context()); len(l.names) != 2 {
		t.Errorf("the successors are %v, want two", l.names)
	}
}

func TestMarkerAtTheVersionLimit(t *testing.T) {
	for _, isLocked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			repo := newArchive("repo")
			s := newServer(t, nil).start(repo)
			repo.ageMarker(t)
			repo.with(func() {
				repo.isLocked = isLocked
				repo.versions["marker"] = repo.limit
			})
			s.add(repo)
			newServer(t, s).start(repo).wantCopy(repo)
			if _, err := s.VerifyToDelete(t.Context(), repo); (err != nil) != isLocked {
				t.Errorf("locked: %v; VerifyToDelete returned %v", isLocked, err)
			}
		})
	}
}

func TestNothingIsDeletedAtTheVersionLimitUntilAnAdoption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, older := newArchive("repo"), newServer(t, nil)
		entry := older.start(repo).add(repo)
		repo.with(func() { repo.isFull = true }) // the marker is not released
		older.stop()
		repo.ageMarker(t)
		repo.isFull = false
		repo.isLocked = true
		repo.versions["marker"] = repo.limit

		s := newServer(t, older).start()
		s.wantNoDeletion(repo)
		s.stop()
		s.start(repo).add(repo)
		s.wantNoDeletion(repo)
		if warnings := s.BackupWarnings(); len(warnings) != 1 || !strings.Contains(warnings[0], Advice) {
			t.Errorf("the warnings are %q, want the advice to adopt", warnings)
		}
		s.adopt()
		s.wantKnown(repo, map[Entry]bool{entry: true, s.add(repo): true})
		if warnings := s.BackupWarnings(); warnings != nil {
			t.Errorf("after the adoption: %q", warnings)
		}
	})
}

func TestMarkerOfAnOlderReleaseOverridesAnEarlierSuccessor(t *testing.T) {
	repo := newArchive("repo")
	want := Marker{Claim: "claim", Token: "3-c", Renewed: time.Unix(3, 0)}.Encode()
	repo.Put(t.Context(), repo.Markers().object(1), Marker{Claim: "claim", Token: "2-b", Renewed: time.Unix(2, 0)}.Encode())
	repo.Put(t.Context(), "marker", want)
	if got, _, err := repo.ReadMarker(t.Context()); string(got) != string(want) {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestCopyFromBeforeAShutdownLoses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newArchive("repo")
		production := newServer(t, nil).start(repo)
		time.Sleep(MaxTokenAge / 2)
		clone := newServer(t, production)
		production.stop()
		clone.start(repo).wantCopy(repo)
		production.start(repo).add(repo)
	})
}

func TestStoppedBackupsAreAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, s := newArchive("repo"), newServer(t, nil)
		wantWarning := func(text string) {
			t.Helper()
			if got := strings.Join(s.BackupWarnings(), ""); !strings.Contains(got, text) || (got == "") != (text == "") {
				t.Errorf("the warning is %q, want %q", got, text)
			}
		}
		repo.isFull = true
		s.start(repo)
		time.Sleep(warnInterval + 2*Interval)
		wantWarning("backups have stopped")
		repo.with(func() { repo.isFull = false })
		time.Sleep(2 * Interval)
		wantWarning("")
		s.stop()
		if log := s.log.String(); strings.Count(log, "level=WARN") != 2 {
			t.Errorf("want two warnings in\n%s", log)
		}

		s.storeLost = true
		s.start(repo)
		wantWarning("the marker in the object store")
	})
}
