package ownership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// archive is an Archive in a versioned bucket in memory.
type archive struct {
	objstore.Store
	name string

	mu       sync.Mutex // guards the fields below
	entries  []Entry
	isFull   bool
	isLocked bool // old versions cannot be deleted
	limit    int  // of the versions of one object, including delete markers
	versions map[string]int
	writes   int
}

func newArchive(name string) *archive {
	return &archive{Store: objstore.NewDir(host.MemFS(vfs.NewMem()), "/a"), name: name, limit: 1000, versions: map[string]int{}}
}

func (a *archive) String() string          { return a.name }
func (a *archive) Interval() time.Duration { return Interval }

func (a *archive) with(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

func (a *archive) addVersion(name string, size int, do func() error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.isFull && size > 0:
		return objstore.ErrFull
	case a.versions[name] >= a.limit:
		return objstore.ErrInvalid
	}
	a.versions[name]++
	a.writes++
	return do()
}

func (a *archive) Put(ctx context.Context, name string, data []byte) error {
	return a.addVersion(name, len(data), func() error { return a.Store.Put(ctx, name, data) })
}

func (a *archive) Delete(ctx context.Context, name string) error {
	return a.addVersion(name, 0, func() error { return a.Store.Delete(ctx, name) })
}

func (a *archive) DeleteOldVersions(_ context.Context, name string) {
	a.with(func() {
		if !a.isLocked {
			a.versions[name] = min(a.versions[name], 1)
		}
	})
}

func (a *archive) Markers() MarkerStore { return MarkerStore{a, "marker"} }

func (a *archive) ReadMarker(ctx context.Context) ([]byte, bool, error) { return a.Markers().Read(ctx) }

func (a *archive) WriteMarker(ctx context.Context, _ []byte, m Marker) error {
	return a.Markers().Write(ctx, m)
}

func (a *archive) Entries(context.Context) (entries []Entry, _ error) {
	a.with(func() { entries = a.entries })
	return entries, nil
}

// server is a standalone node whose state has only the claims.
type server struct {
	*Service
	t    *testing.T
	db   *kv.Store
	fs   host.FS
	stop func()

	hasOldMember atomic.Bool
	log          strings.Builder // read it after stop

	mu           sync.Mutex // orders the commands
	storeLost    bool
	storeDecided time.Time // the end of the probation in the object store
}

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// newServer returns a stopped server with a copy of another's state, if that is not nil.
func newServer(t *testing.T, original *server) *server {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	if original != nil {
		for k, v := range original.db.Scan([]byte("W"), []byte("X"), &err) {
			kv.Direct{Store: db}.Set(k, v)
		}
	}
	return &server{t: t, db: db, fs: host.MemFS(vfs.NewMem())}
}

func (s *server) CatchUp(context.Context) error { return nil }

func (s *server) CommonProtocol() (int, error) {
	if s.hasOldMember.Load() {
		return machine.PreviousProtocol - 1, nil
	}
	return machine.PreviousProtocol, nil
}

func (s *server) ProposeCommand(_ context.Context, req command.Request) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch c := req.Command().(type) {
	case claims.Set:
		return nil, c.Apply(kv.Direct{Store: s.db})
	case claims.Adopt:
		return nil, c.Apply(kv.Direct{Store: s.db}, mail.At(time.Now()))
	}
	return nil, req.Unsupported()
}

func (s *server) checkObjectStore(context.Context) (isLost, isUndecided bool) {
	isUndecided = time.Now().Before(s.storeDecided)
	return s.storeLost && !isUndecided, isUndecided
}

var seeds = rand.New(rand.NewPCG(1, 2))

// start runs the server, which keeps the places.
func (s *server) start(places ...Place) *server {
	rng := rand.New(rand.NewPCG(seeds.Uint64(), 0))
	s.Service = New(Deps{Host: host.Host{FS: s.fs, Rand: func(string) *rand.Rand { return rng }}, Cluster: s, Claims: claims.Reader{R: s.db},
		ClusterID: "c", DataDir: "/", Log: slog.New(slog.NewTextHandler(&s.log, nil)),
		KnownUntil: func() mail.Time { return 1 }, CheckObjectStore: s.checkObjectStore})
	ctx, cancel := context.WithCancel(s.t.Context())
	var wg sync.WaitGroup
	service := s.Service
	wg.Go(func() { service.Run(ctx) })
	for _, p := range places {
		wg.Go(func() {
			for next := time.Duration(0); host.Sleep(ctx, next) == nil; {
				next, _ = service.Keep(ctx, p)
			}
		})
	}
	s.stop = func() { cancel(); wg.Wait() }
	s.t.Cleanup(s.stop)
	synctest.Wait()
	return s
}

// add writes an entry, as a backup does.
func (s *server) add(a *archive) Entry {
	s.t.Helper()
	time.Sleep(time.Millisecond)
	stamp, err := s.Confirm(s.t.Context(), a)
	if err != nil {
		s.t.Fatal(err)
	}
	e := Entry{"an entry", stamp, time.Now()}
	a.with(func() { a.entries = append(a.entries, e) })
	time.Sleep(time.Millisecond)
	return e
}

func (s *server) wantCopy(p Place) {
	s.t.Helper()
	verifyErr := s.Verify(s.t.Context(), p)
	if _, err := s.Confirm(s.t.Context(), p); !errors.Is(err, ErrCopy) || !errors.Is(verifyErr, ErrCopy) {
		s.t.Fatalf("Confirm returned %v and Verify %v, want ErrCopy", err, verifyErr)
	}
}

func (s *server) wantKnown(a *archive, want map[Entry]bool) {
	s.t.Helper()
	history, err := s.VerifyToDelete(s.t.Context(), a)
	for e, known := range want {
		if err != nil || history.Knows(e.Stamp, e.At) != known {
			s.t.Errorf("%+v: known should be %v in %+v (%v)", e, known, history, err)
		}
	}
}

func (s *server) wantNoDeletion(a *archive) {
	s.t.Helper()
	if _, err := s.VerifyToDelete(s.t.Context(), a); err == nil || !strings.Contains(err.Error(), Advice) {
		s.t.Errorf("VerifyToDelete returned %v, want the advice to adopt", err)
	}
}

func (s *server) adopt() {
	if err := s.Adopt(s.t.Context(), "op"); err != nil {
		s.t.Fatal(err)
	}
}

func TestFreshCopyOfARunningServerLoses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, other := newArchive("repo"), newArchive("other")
		production := newServer(t, nil).start(repo)
		time.Sleep(MaxTokenAge/2 + time.Second)
		clone := newServer(t, production).start(repo)
		clone.wantCopy(repo)
		clone.wantCopy(other)
		if CheckDataDir(clone.fs, "/") == nil || CheckDataDir(production.fs, "/") != nil {
			t.Error("only the clone's data directory should be marked")
		}
		production.add(repo)
	})
}

func TestProbationAlsoProtectsPlacesThatNobodyKeeps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, disk := newArchive("repo"), newArchive("disk")
		production := newServer(t, nil).start(repo)
		production.add(disk)
		newServer(t, production).start(repo).wantCopy(disk)

		clone := newServer(t, production)
		clone.storeLost = true
		clone.storeDecided = time.Now().Add(Interval)
		clone.start().wantCopy(disk)
		if len(clone.BackupWarnings()) != 1 {
			t.Errorf("the warnings are %q, want one", clone.BackupWarnings())
		}
		production.add(disk)
	})
}

// The owner's first answer can be a token that was pending when its state was copied.
func TestEachTokenRestartsTheProbation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, production := newArchive("repo"), newServer(t, nil)
		production.start(repo)
		repo.ageMarker(t) // so that a renewal is due
		repo.with(func() { repo.isFull = true })
		time.Sleep(2*Interval + time.Second/2)
		clone := newServer(t, production).start()
		time.Sleep(LeaseTime(Interval))
		repo.with(func() { repo.isFull = false })
		clone.wantCopy(repo)
		production.add(repo)
	})
}

func TestRestartWaitsOnlyAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newArchive("repo")
		s := newServer(t, nil).start(repo)
		for _, want := range []time.Duration{0, LeaseTime(Interval)} {
			repo.with(func() { repo.isFull = want > 0 }) // the marker is not released
			s.stop()
			repo.with(func() { repo.isFull = false })
			began := time.Now()
			if s.start(repo).add(repo); time.Since(began).Round(time.Second) != want {
				t.Errorf("the server has waited for %s, want %s", time.Since(began), want)
			}
		}
	})
}

func TestEachAdoptionKeepsWhatTheOtherCopyHasWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newArchive("repo")
		production := newServer(t, nil).start(repo)
		shared := production.add(repo)
		production.stop()
		clone := newServer(t, production).start(repo) // wins, because it starts first
		servers, written := [2]*server{production.start(repo), clone}, [2][]Entry{nil, {clone.add(repo)}}
		for round := range 4 {
			me, other := round%2, 1-round%2
			servers[me].wantCopy(repo)
			servers[me].adopt()
			written[me] = append(written[me], servers[me].add(repo))
			want := map[Entry]bool{shared: true}
			for i, entries := range written {
				for _, e := range entries {
					want[e] = i == me
				}
			}
			servers[me].wantKnown(repo, want)
			if time.Sleep(2 * Interval); servers[other].Lost() == nil || servers[me].Lost() != nil || CheckDataDir(servers[me].fs, "/") != nil {
				t.Fatalf("round %d: the owner has %v, and the other server %v", round, servers[me].Lost(), servers[other].Lost())
			}
		}
	})
}

func TestOldMarkerChangesNoRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newArchive("repo")
		production := newServer(t, nil).start(repo)
		old, _, _ := repo.ReadMarker(t.Context())
		clone := newServer(t, production).start(repo)
		time.Sleep(10 * Interval)
		repo.Put(t.Context(), "marker", old)
		clone.wantCopy(repo)
		production.add(repo)
	})
}

func TestOnlyTheOwnerDeletesInAFullPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo := newArchive("repo")
		s := newServer(t, nil).start(repo)
		entry := s.add(repo)
		repo.with(func() { repo.isFull = true })
		time.Sleep(10 * Interval)
		clone := newServer(t, s).start(repo)
		clone.wantNoDeletion(repo)
		clone.stop()
		s.wantKnown(repo, map[Entry]bool{entry: true})
		s.stop()
		s.start(repo).adopt()
		s.wantKnown(repo, map[Entry]bool{entry: true})
		repo.with(func() { repo.isFull = false })
		s.add(repo)
	})
}

func TestFailingToWriteAFirstMarkerDisplacesNoClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newArchive("disk")
		repo := newArchive("repo")
		repo.isFull = true
		s := newServer(t, nil).start(repo)
		entry := s.add(disk)
		time.Sleep(2 * claims.MaxClaims * Interval)
		s.wantKnown(disk, map[Entry]bool{entry: true})
	})
}

func TestOtherEvidenceOfACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		older := newArchive("written by an older release")
		older.entries = []Entry{{At: time.Now()}}
		s := newServer(t, nil).start(older)
		s.wantCopy(older)
		s.adopt()
		s.wantKnown(older, map[Entry]bool{older.entries[0]: false, s.add(older): true})

		s = newServer(t, nil)
		s.storeLost = true
		s.start().wantCopy(newArchive("unclaimed"))
	})
}

func TestLosingARemovableDiskLeavesTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repo, disk := newArchive("repo"), newArchive("disk")
		production := newServer(t, nil).start(repo)
		newServer(t, production).start().add(disk)
		production.wantCopy(disk)
		production.add(repo)
		production.adopt()
		production.add(disk)
	})
}

func FuzzDecodeMarker(f *testing.F) {
	f.Add(Marker{Claim: "a", Token: "7-b", Host: "h", History: &History{Generations: map[string]uint64{"a": 7}}}.Encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		if m, ok := DecodeMarker(data); ok {
			if again, ok := DecodeMarker(m.Encode()); !ok || again.Token != m.Token {
				t.Errorf("%+v was decoded as %+v", m, again)
			}
		}
	})
}

func TestStoredMarkerOfAnObjectStore(t *testing.T) {
	const stored = `{"store":"s","cluster":"c","token":"17-abc","renewed":"2001-09-09T01:46:40Z","released":true,"checksum":4062496717}` + "\n"
	if m, ok := DecodeMarker([]byte(stored)); !ok || string(m.Encode()) != stored {
		t.Errorf("decoded: %v; encoded as %s", ok, m.Encode())
	}
}
