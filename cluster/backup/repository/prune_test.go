package repository_test

import (
	"encoding/json"
	"errors"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

var modelSeed = flag.Uint64("seed", 0, "run TestRepositoryMatchesModel with only this seed")

// history is a repository with the expected contents of each backup.
type history struct {
	*server
	store   *memStore
	backups map[string]mailSet
}

// newHistory makes two backups and an interrupted one. The first has packs of its own, and the node has new mail.
func newHistory(t *testing.T) *history {
	h := &history{server: newServer(t, testKeyring(1)), store: newStore(), backups: map[string]mailSet{}}
	ids := h.add(4, testPackBytes/2)
	h.backups[h.backup(h.store).ID] = maps.Clone(h.mail)
	h.purge(ids[:2]...)
	h.add(1, 1000)
	h.backups[h.backup(h.store).ID] = maps.Clone(h.mail)
	h.add(9, testPackBytes)
	h.store.before = func(op, name string) error {
		if op == "put" && strings.HasPrefix(name, "packs/") && len(h.store.names("checkpoints/")) > 0 {
			return errInjected
		}
		return nil
	}
	if _, err := h.tryBackup(h.store); !errors.Is(err, errInjected) {
		t.Fatal(err)
	}
	h.store.before = nil
	return h
}

// check reads each backup in store, and returns their number. An unknown backup must have the node's current mail.
func (h *history) check(store *memStore) int {
	h.t.Helper()
	r := open(h.t, store, h.keyring)
	backups, err := r.List(h.t.Context())
	must(h.t, err)
	for _, b := range backups {
		if h.backups[b.ID] == nil {
			h.backups[b.ID] = maps.Clone(h.mail)
		}
		wantBackup(h.t, r, b.ID, h.backups[b.ID])
	}
	return len(backups)
}

func TestCreateFailsAtEveryOperation(t *testing.T) {
	tier.LongUnderRace(t)
	h := newHistory(t)
	for _, mode := range faultModes() {
		starts := []*memStore{h.store}
		if mode.crash || tier.Pick(false, false, true) {
			starts = append(starts, newStore())
		}
		for _, start := range starts {
			for n, failed := 0, true; failed; n++ {
				store := start.clone()
				heal := store.failAt(n, mode)
				_, err := h.tryBackup(store)
				failed = heal()
				if err != nil && !errors.Is(err, errInjected) {
					t.Fatalf("%s at %d: %v", mode.name, n, err)
				}
				if added := len(store.names("backups/")) - len(start.names("backups/")); added < 0 || err == nil && added != 1 {
					t.Fatalf("%s at %d: %d new backups, %v", mode.name, n, added, err)
				}
				h.backup(store)
				h.check(store)
				prune(t, open(t, store, atrest.Keyring{}), keepLast(1))
				wantNoGarbage(t, store, h.keyring)
			}
		}
	}
}

func TestPruneFailsAtEveryOperation(t *testing.T) {
	tier.LongUnderRace(t)
	h := newHistory(t)
	for _, mode := range faultModes() {
		for n, failed := 0, true; failed; n++ {
			store := h.store.clone()
			r := open(t, store, atrest.Keyring{})
			heal := store.failAt(n, mode)
			_, err := r.Prune(t.Context(), keepLast(1))
			if failed = heal(); failed != errors.Is(err, errInjected) || h.check(store) == 0 {
				t.Fatalf("%s at %d: %v", mode.name, n, err)
			}
			again := store.clone()
			wantBackup(t, open(t, store, h.keyring), h.backup(store).ID, h.mail)
			prune(t, open(t, again, atrest.Keyring{}), keepLast(1))
			wantNoGarbage(t, again, h.keyring)
		}
	}
}

// gate runs a function in the background, and stops it before one of its store operations.
type gate struct {
	stopped, resume, done chan struct{}
}

// runUntil starts run, and returns when it is about to do operation n or has ended.
func runUntil(store *memStore, n int, run func(objstore.Store)) gate {
	g := gate{make(chan struct{}), make(chan struct{}), make(chan struct{})}
	var count atomic.Int64
	go func() {
		defer close(g.done)
		run(&memStore{contents: store.contents, before: func(_, _ string) error {
			if int(count.Add(1))-1 == n {
				close(g.stopped)
				<-g.resume
			}
			return nil
		}})
	}()
	select {
	case <-g.stopped:
	case <-g.done:
	}
	return g
}

func (g gate) finish() {
	close(g.resume)
	<-g.done
}

// A backup and a prune are each stopped at some operation, and then finish in either order. The prune removes the
// backup's parent and checkpoint. It may take the backup's lock for expired, which may only make the backup fail.
func TestCreateAndPruneInterleave(t *testing.T) {
	h := newHistory(t)
	all := slices.Collect(maps.Keys(h.backups))
	rng := rand.New(rand.NewPCG(1, 1))
	rounds := tier.Seeds(30, 100, 1000)
	if tier.Race {
		rounds = min(rounds, 300)
	}
	for range rounds {
		store, createAt, pruneAt := h.store.clone(), rng.IntN(50), rng.IntN(55)
		pruneStartsFirst, pruneEndsFirst, expired, removed := rng.IntN(2) == 0, rng.IntN(2) == 0, rng.IntN(4) == 0, all[rng.IntN(3):]
		var createErr, pruneErr error
		var creating, pruning gate
		steps := []func(){
			func() {
				creating = runUntil(store, createAt, func(s objstore.Store) { _, createErr = h.tryBackup(s) })
				if expired {
					store.age()
				}
			},
			func() {
				pruning = runUntil(store, pruneAt, func(s objstore.Store) {
					var r *repository.Repository
					if r, pruneErr = repository.Open(t.Context(), s, repository.Options{}); pruneErr == nil {
						_, pruneErr = r.Prune(t.Context(), repository.PruneOptions{Remove: removed})
					}
				})
			},
			func() { creating.finish() },
			func() { pruning.finish() },
		}
		if pruneStartsFirst {
			slices.Reverse(steps[:2])
		}
		if pruneEndsFirst {
			slices.Reverse(steps[2:])
		}
		for _, step := range steps {
			step()
		}
		want := len(all) - len(removed) + 1
		if expired && mail.KindOf(createErr) == mail.Conflict {
			want, createErr = want-1, nil
		}
		if got := h.check(store); got != want || createErr != nil || pruneErr != nil {
			t.Fatalf("create at %d, prune at %d: %d backups, want %d; %v; %v", createAt, pruneAt, got, want, createErr, pruneErr)
		}
	}
}

func TestBackupCompletesAtEveryOperationOfPrune(t *testing.T) {
	h := newHistory(t)
	prune(t, open(t, h.store, atrest.Keyring{}), repository.PruneOptions{}) // deletes the checkpoint
	h.purge(slices.Sorted(maps.Keys(h.mail))[4:]...)                        // a backup this small writes no checkpoint
	for n, reached := 0, true; reached; n++ {
		store := h.store.clone()
		writer, ready, proceed, done := &memStore{contents: store.contents}, make(chan struct{}), make(chan struct{}), make(chan error)
		writer.before = func(op, name string) error {
			if op == "put" && strings.HasPrefix(name, "backups/") {
				close(ready)
				<-proceed
			}
			return nil
		}
		go func() { _, err := h.tryBackup(writer); done <- err }()
		<-ready
		r, count := open(t, store, atrest.Keyring{}), 0
		finish := sync.OnceFunc(func() { close(proceed); must(t, <-done) })
		store.before = func(_, _ string) error {
			if count++; count > n {
				finish()
			}
			return nil
		}
		prune(t, r, keepLast(1))
		reached, store.before = count > n, nil
		finish()
		h.check(store)
	}
}

func TestKilledBackupDelaysPruneOnlyUntilItsLockExpires(t *testing.T) {
	h := newHistory(t)
	heal := h.store.failAt(20, faultMode{crash: true})
	_, err := h.tryBackup(h.store)
	if heal(); err == nil || len(h.store.names("locks/")) != 1 {
		t.Fatalf("%v, %q", err, h.store.names(""))
	}
	r := open(t, h.store, atrest.Keyring{})
	result := prune(t, r, keepLast(1))
	if wantWarning(t, result.Warnings, "no space was freed"); len(result.Removed) != 1 || result.Objects != 0 {
		t.Fatalf("%+v", result)
	}
	h.store.age()
	prune(t, r, keepLast(1))
	wantNoGarbage(t, h.store, h.keyring)
}

func TestPruneFreesAFullRepository(t *testing.T) {
	h := newHistory(t)
	foreign := []string{"backups/notes.txt", "locks/mine", "packs/00/photo.jpg", "state/" + strings.Repeat("0", 31)}
	for _, name := range foreign {
		must(t, h.store.Put(t.Context(), name, nil))
	}
	h.store.before = func(op, name string) error {
		if op == "put" {
			return objstore.NewError(h.store, "write", name, objstore.ErrFull, nil)
		}
		return nil
	}
	if _, err := h.tryBackup(h.store); !errors.Is(err, objstore.ErrFull) {
		t.Fatal(err)
	}
	r, before := open(t, h.store, atrest.Keyring{}), h.store.names("")
	dry := keepLast(1)
	dry.DryRun = true
	planned := prune(t, r, dry)
	if !slices.Equal(h.store.names(""), before) {
		t.Error("a dry run has deleted objects")
	}
	if result := prune(t, r, keepLast(1)); result.Bytes == 0 || result.Bytes != planned.Bytes || !slices.Equal(result.Removed, planned.Removed) {
		t.Errorf("%+v, planned %+v", result, planned)
	}
	for _, name := range foreign {
		if _, ok := h.store.objects[name]; !ok {
			t.Errorf("%s was deleted", name)
		}
		delete(h.store.objects, name)
	}
	wantNoGarbage(t, h.store, h.keyring)
}

func TestUnreadableManifestProtectsAllPacks(t *testing.T) {
	h := newHistory(t)
	packs, r := h.store.names("packs/"), open(t, h.store, atrest.Keyring{})
	newest, err := r.Find(t.Context(), "latest")
	must(t, err)
	h.store.edit("backups/"+strings.ToLower(newest.ID), flipMiddle)
	result, err := r.Prune(t.Context(), keepLast(1))
	if wantError(t, err, mail.Broken, "prune "+newest.ID); len(result.Removed) > 0 || !slices.Equal(h.store.names("packs/"), packs) {
		t.Fatalf("%+v", result)
	}
	prune(t, r, repository.PruneOptions{Remove: []string{newest.ID}})
	wantNoGarbage(t, h.store, h.keyring)
}

// The manifests may be missing only for now, as after an incomplete copy of the repository.
func TestRepositoryWithoutManifestsKeepsItsPacks(t *testing.T) {
	h := newHistory(t)
	for _, name := range h.store.names("backups/") {
		delete(h.store.objects, name)
	}
	before := h.store.names("")
	result := prune(t, open(t, h.store, atrest.Keyring{}), keepLast(1))
	if wantWarning(t, result.Warnings, "has no backup"); !slices.Equal(h.store.names(""), before) {
		t.Errorf("%+v", result)
	}
}

func TestIncompleteBackupDoesNotDisplaceACompleteOne(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.backup(store)
	s.add(1, 1000)
	s.backup(store)
	delete(store.objects, store.names("packs/")[0])
	if result := prune(t, open(t, store, s.keyring), keepLast(1)); len(result.Kept) != 2 {
		t.Errorf("%+v", result)
	}
}

func TestBackupWithDamagedStateOrIndexDoesNotDisplaceAGoodOne(t *testing.T) {
	s, intact := newServer(t, atrest.Keyring{}), newStore()
	s.add(1, 1000)
	good, shared := s.backup(intact).ID, intact.names("")
	s.backup(intact)
	for _, dir := range []string{"state/", "index/"} {
		store := intact.clone()
		store.edit(slices.DeleteFunc(store.names(dir), func(name string) bool { return slices.Contains(shared, name) })[0], flipMiddle)
		r := open(t, store, s.keyring)
		verify(t, r)
		prune(t, r, keepLast(1))
		wantBackup(t, r, good, s.mail)
	}
}

// The first backup with a new key cannot take an unreadable body from an earlier backup, which has the only copy.
func TestBackupWithUnreadableBodiesDoesNotDisplaceAGoodOne(t *testing.T) {
	s, store := newServer(t, testKeyring(1)), newStore()
	ids := s.add(2, 1000)
	good, keys := s.backup(store).ID, testKeyring(2, 1)
	src := intercept(s.source(), func(s *dump.Source, _ bool) { breakBodies(s, ids[0]) })
	src.Key = &keys.Keys[0]
	_, err := createFrom(t.Context(), store, src)
	must(t, err)
	r := open(t, store, keys)
	prune(t, r, keepLast(1))
	wantBackup(t, r, good, s.mail)
}

// An operator may mean a number of backups or days, which must not be taken for the start of an ID.
func TestPruneDoesNotTakeANumberForABackup(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	id := s.backup(store).ID
	for _, name := range []string{id[:1], id[:3], id[17:18]} {
		_, err := open(t, store, s.keyring).Prune(t.Context(), repository.PruneOptions{Remove: []string{name}})
		wantError(t, err, mail.Invalid, "too short")
	}
}

func TestWrongClockDoesNotEvictTheNewestBackup(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.backup(store)
	name := store.names("backups/")[0]
	fields := manifestFields(t, store, name)
	fields["time"], _ = json.Marshal(mail.At(time.Now().AddDate(10, 0, 0)))
	putManifestFields(t, store, name, fields)
	newest := s.backup(store)
	if result := prune(t, open(t, store, s.keyring), keepLast(1)); !slices.Equal(result.Kept, []repository.Backup{newest.Backup}) {
		t.Errorf("%+v", result)
	}
}

// Mail arrives and leaves, keys rotate, packs decay, and backups and prunes fail at random points. Each listed backup
// holds the mail of its time, unless Verify has said otherwise.
func TestRepositoryMatchesModel(t *testing.T) {
	tier.LongUnderRace(t)
	seeds := tier.Seeds[uint64](1, 1, 20)
	if tier.Race {
		seeds = min(seeds, 2)
	}
	for i := range seeds {
		seed := tier.Pick(i+1, i+1, rand.Uint64())
		if *modelSeed != 0 {
			seed = *modelSeed
		}
		t.Logf("-seed %d", seed)
		rng := rand.New(rand.NewPCG(seed, 0))
		h := &history{server: newServer(t, atrest.Keyring{}), store: newStore(), backups: map[string]mailSet{}}
		h.backup(h.store)
		for range 80 {
			h.check(h.store)
			h.step(rng)
		}
		h.store.age()
		h.backup(h.store)
		prune(t, open(t, h.store, h.keyring), keepLast(1))
		wantNoGarbage(t, h.store, h.keyring)
		must(t, errors.Join(restore(t, h.store, h.keyring, "", repository.RestoreOptions{}, h.mail).node.Close(), h.node.Close()))
	}
}

// step performs one random action.
func (h *history) step(rng *rand.Rand) {
	r := open(h.t, h.store, h.keyring)
	withFault := func(run func() error) {
		heal := h.store.failAt(rng.IntN(100), faultModes()[rng.IntN(3)])
		if err := run(); !heal() || !errors.Is(err, errInjected) {
			must(h.t, err)
		}
	}
	switch n := rng.IntN(20); {
	case n < 5:
		h.add(1+rng.IntN(6), []int{30, 300, 3000, 30000}[rng.IntN(4)])
	case n < 8:
		h.purge(slices.DeleteFunc(slices.Sorted(maps.Keys(h.mail)), func(mail.ID) bool { return rng.IntN(2) == 0 })...)
	case n < 13:
		withFault(func() error { _, err := h.tryBackup(h.store); return err })
	case n < 17:
		withFault(func() error { _, err := r.Prune(h.t.Context(), keepLast(1+rng.IntN(3))); return err })
	case n < 18:
		h.store.age()
	case n < 19:
		h.keyring.Keys = append(testKeyring(rng.Uint64()).Keys, h.keyring.Keys...)
		must(h.t, h.node.ApplyKeys(h.keyring, false))
	default:
		h.backup(h.store) // consumes the checkpoints, whose packs Verify does not read
		h.store.age()
		prune(h.t, r, repository.PruneOptions{})
		packs := h.store.names("packs/")
		if len(packs) == 0 {
			return
		}
		h.store.edit(packs[rng.IntN(len(packs))], flipMiddle)
		var lost []string
		for _, report := range verify(h.t, r).Backups {
			if !report.OK() {
				lost = append(lost, report.ID)
			}
		}
		h.backup(h.store)
		prune(h.t, r, repository.PruneOptions{Remove: lost})
	}
}
