package ownership

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host/objstore"
)

// first returns the marker that older releases read.
func (a *archive) first(t *testing.T) Marker {
	_, m, err := a.Markers().fetch(t.Context(), "marker")
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestIdleClusterRarelyWrites(t *testing.T) {
	for mayRollBack, every := range map[bool]time.Duration{true: Interval, false: MaxTokenAge} {
		synctest.Test(t, func(t *testing.T) {
			repo, first := newArchive("repo"), newServer(t, nil)
			for range 3 {
				node := &server{t: t, db: first.db, fs: first.fs}
				node.mayRollBack.Store(mayRollBack)
				node.start(repo)
				time.Sleep(time.Minute + time.Second/7) // no two nodes check at the same instant
			}
			repo.with(func() { repo.writes = 0 })
			time.Sleep(4 * every)
			repo.with(func() {
				if repo.writes != 4 {
					t.Errorf("%d writes in %s, want 4", repo.writes, 4*every)
				}
			})
		})
	}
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
			repo, s := newArchive("repo"), newServer(t, nil)
			s.mayRollBack.Store(true)
			s.start(repo)
			repo.with(func() {
				repo.isLocked = isLocked
				repo.versions["marker"] = repo.limit
			})
			s.add(repo)
			newServer(t, s).start(repo).wantCopy(repo)
			if stamp := s.add(repo).Stamp; (Generation(repo.first(t).Token) == stamp.Generation) == isLocked {
				t.Errorf("locked: %v; after %+v, older releases read %+v", isLocked, stamp, repo.first(t))
			}

			repo.with(func() { repo.isLocked = false })
			s.mayRollBack.Store(false)
			time.Sleep(2 * Interval)
			if !repo.first(t).OnDemand {
				t.Errorf("locked: %v; older releases still find a token from before the finalization", isLocked)
			}
		})
	}
}

func TestNothingIsDeletedAtTheVersionLimitUntilAnAdoption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, older := newArchive("repo"), newServer(t, nil)
		older.mayRollBack.Store(true)
		entry := older.start(repo).add(repo)
		repo.with(func() { repo.isFull = true }) // the marker is not released
		older.stop()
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

// Versions accumulate only while the marker is rewritten at intervals, for a member with release 1.0.0.
func TestUndeletableMarkerVersionsCauseAWarning(t *testing.T) {
	for _, c := range []struct{ isLocked, onDemand, wantWarning bool }{
		{isLocked: true, wantWarning: true},
		{isLocked: true, onDemand: true},
		{isLocked: false},
	} {
		a := newArchive("bucket")
		a.isLocked = c.isLocked
		warning := a.Markers().Warning(Marker{OnDemand: c.onDemand})
		if hasWarning := warning != ""; hasWarning != c.wantWarning {
			t.Errorf("%+v: the warning is %q", c, warning)
		}
	}
}
