package repository

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

// versionedStore keeps a limited number of versions of each object.
type versionedStore struct {
	objstore.Store
	limit int

	mu       sync.Mutex // guards versions
	versions map[string]int
}

func (s *versionedStore) addVersion(name string, do func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.versions[name] == s.limit {
		return objstore.ErrInvalid
	}
	s.versions[name]++
	return do()
}

func (s *versionedStore) Put(ctx context.Context, name string, data []byte) error {
	return s.addVersion(name, func() error { return s.Store.Put(ctx, name, data) })
}

func (s *versionedStore) Delete(ctx context.Context, name string) error {
	return s.addVersion(name, func() error { return s.Store.Delete(ctx, name) })
}

func TestLongBackupKeepsItsLockInAVersionedBucket(t *testing.T) {
	for _, limit := range []int{100, 1000} {
		synctest.Test(t, func(t *testing.T) {
			store := &versionedStore{Store: objstore.NewDir(host.MemFS(vfs.NewMem()), "/repo"), limit: limit, versions: map[string]int{}}
			r := newRepository(store, Options{})
			id := time.Now().UTC().Format(idTimeLayout) + "-00000001"
			l, err := r.acquireLock(t.Context(), id, lockOwner{})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep((objstore.MaxOverwrites + 50) * heartbeatInterval)
			if running, err := r.runningBackup(t.Context(), nil, false); running != id {
				t.Errorf("limit %d: the lock has expired (%v)", limit, err)
			}
			l.release(t.Context())
			if running, err := r.runningBackup(t.Context(), nil, false); running != "" || err != nil {
				t.Errorf("limit %d: after the release, got %q, %v", limit, running, err)
			}
			for name, n := range store.versions {
				if n > objstore.MaxOverwrites+1 {
					t.Errorf("%s has %d versions", name, n)
				}
			}
		})
	}
}
