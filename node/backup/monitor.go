package backup

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/api/backups"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/ownership"
	"bsmtpd/internal/concurrent"
)

const (
	// listInterval is the time between listings of the configured repository. It is pollInterval while the repository
	// is unreadable.
	listInterval = time.Hour
	listTimeout  = 15 * time.Minute
)

// monitor keeps a node's knowledge of backups current. It lists the configured repository and queries the other nodes
// at startup, every listInterval, and when a job or key on any node has changed something.
type monitor struct {
	s          *Service
	initialKey string
	listing    chan struct{} // capacity 1; held during a listing
	wake       chan struct{} // capacity 1
	announce   atomic.Bool   // the other nodes must be told to repeat their check
	stale      atomic.Bool   // the next check must list the repository

	saving sync.Mutex // held while the catalog is changed and saved
	mu     sync.Mutex // guards known
	known  knowledge
}

func newMonitor(s *Service) *monitor {
	cl := s.deps.Cluster
	m := &monitor{s: s, initialKey: s.activeKey(), listing: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	m.known = knowledge{node: cl.Identity().Node, setting: s.config().Repo, keys: cl.BackupKeyring(), activeKey: m.initialKey, catalog: loadCatalog(s.deps)}
	return m
}

func (s *Service) activeKey() string {
	if key := s.deps.Cluster.BackupSource().Key; key != nil {
		return key.Name()
	}
	return ""
}

func (m *monitor) snapshot() knowledge {
	totals, _ := m.s.deps.Cluster.Spool().Bodies().RemoteTotals() // zero after an error
	m.mu.Lock()
	defer m.mu.Unlock()
	m.known.now = time.Now()
	m.known.hasObjects = totals.Chunks > 0
	return m.known
}

func (m *monitor) update(change func(*knowledge)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.known)
}

// updateCatalog replaces the catalog with what change makes of a copy.
func (m *monitor) updateCatalog(change func([]entry) []entry) {
	m.saving.Lock()
	defer m.saving.Unlock()
	before := m.snapshot().catalog
	if after := change(slices.Clone(before)); !slices.Equal(before, after) {
		m.update(func(k *knowledge) { k.catalog = after })
		saveCatalog(m.s.deps, after)
	}
}

// run checks until ctx is canceled.
func (m *monitor) run(ctx context.Context) {
	m.catalogRecorded()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for announced := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		case <-timer.C:
			m.stale.Store(true)
			timer.Reset(listInterval)
		}
		if m.stale.Swap(false) {
			m.list(ctx)
		}
		k := m.snapshot()
		if slices.ContainsFunc(k.listed, func(e entry) bool { return e.ProblemCause() == wire.BackupUnreadable }) {
			timer.Reset(pollInterval)
		}
		own, query := k.own(), askRecovery
		if state := fmt.Sprint(own.Restorable, own.Unusable); m.announce.Swap(false) || state != announced {
			announced, query = state, announceChange
		}
		peers := m.s.queryPeersWith(ctx, time.Now(), query)
		m.update(func(k *knowledge) { k.setPeers(peers); k.clustered = len(m.s.deps.Cluster.PeerNames()) > 0 })
	}
}

// recorded returns the last backup in the cluster state, or nil. The record names no key, so the one that was active
// at startup is assumed.
func (m *monitor) recorded() *wire.KnownBackup {
	last, err := m.s.deps.Cluster.Membership().LastBackup()
	if err != nil || last == nil {
		return nil
	}
	return &wire.KnownBackup{At: last.At.Std(), Node: last.Node, Key: m.initialKey}
}

// catalogRecorded starts an empty catalog with the recorded backup, so that its key is still known after a rotation and
// a restart. With a configured repository, a rotation causes a new backup instead.
func (m *monitor) catalogRecorded() {
	k, b := m.snapshot(), m.recorded()
	m.updateCatalog(func(catalog []entry) []entry {
		if len(catalog) == 0 && k.setting == "" && b != nil && b.Node == k.node {
			return []entry{{KnownBackup: *b}}
		}
		return catalog
	})
}

// list reads the configured repository.
func (m *monitor) list(ctx context.Context) {
	select {
	case m.listing <- struct{}{}:
		defer func() { <-m.listing }()
	case <-ctx.Done():
		return
	}
	k := m.snapshot() // a backup that ends during the listing is not expected in it
	if k.setting == "" {
		return
	}
	limited, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var listed []entry
	err := m.s.withRepo(limited, backups.Job{}, func(ctx context.Context, repo Repo, _ *jobStore) (err error) {
		if err = m.s.configured.checkNotEmptied(ctx, repo); err == nil {
			listed, err = m.listOwn(ctx, repo, k.setting, k.catalog)
		}
		return err
	})
	if ctx.Err() != nil {
		return
	}
	m.updateCatalog(func(catalog []entry) []entry {
		for i, e := range catalog {
			if indexOf(listed, e.ID) >= 0 { // --repo may have named the configured repository
				catalog[i].Setting = k.setting
			}
		}
		return catalog
	})
	expected := k.catalog
	if len(k.listed) > 0 { // the newest one may be another node's, or older than the catalog
		expected = append(slices.Clone(expected), k.listed[0])
	}
	listed = withAbsent(listed, expected, k.setting, err)
	slices.SortStableFunc(listed, func(a, b entry) int { return k.newestFirst(a.KnownBackup, b.KnownBackup) })
	m.update(func(k *knowledge) { k.listed = listed })
}

// refreshCatalog updates the catalog's entries for a client's repository from a listing.
func (m *monitor) refreshCatalog(ctx context.Context, repo Repo, _ *jobStore) error {
	k := m.snapshot()
	expected := slices.DeleteFunc(slices.Clone(k.catalog), func(e entry) bool {
		return e.Repo != repo.Store.String() || e.Setting != ""
	})
	if len(expected) == 0 {
		return nil
	}
	listed, err := m.listOwn(ctx, repo, "", expected)
	if err != nil {
		return err
	}
	listed = withAbsent(listed, expected, "", nil)
	slices.SortStableFunc(listed, func(a, b entry) int { return k.newestFirst(a.KnownBackup, b.KnownBackup) })
	m.updateCatalog(func(catalog []entry) []entry {
		if !slices.Equal(catalog, k.catalog) { // a backup has ended meanwhile, which the listing must not supersede
			return catalog
		}
		catalog = slices.DeleteFunc(catalog, func(e entry) bool { return indexOf(expected, e.ID) >= 0 })
		for _, e := range slices.Backward(listed) {
			if e.Checked = (time.Time{}); e.Node == k.node {
				catalog = addEntry(catalog, e)
			}
		}
		return catalog
	})
	concurrent.Signal(m.wake)
	return nil
}

// changed makes this node and the others update their knowledge after a job. It lists the repository before it returns,
// so that a status that follows the job shows the result.
func (m *monitor) changed(ctx context.Context, job backups.Job) {
	if m.s.deps.Cluster.IsTestCopy() {
		return
	}
	if job.Store != nil || ctx.Err() != nil { // the job must not wait for a repository that it does not use
		m.stale.Store(true)
	} else {
		m.list(ctx)
	}
	m.announce.Store(true)
	concurrent.Signal(m.wake)
}

// recheck makes the monitor list the repository and query the other nodes soon.
func (m *monitor) recheck() {
	m.stale.Store(true)
	concurrent.Signal(m.wake)
}

// recordCreated adds a new backup to the catalog.
func (m *monitor) recordCreated(ctx context.Context, job backups.Job, b wire.BackupCreated) {
	e := newEntry(b.Backup, b.Repo, "")
	if job.Store == nil {
		e.Setting = m.snapshot().setting
	}
	m.updateCatalog(func(catalog []entry) []entry { return addEntry(catalog, e) })
	m.changed(ctx, job)
}

// recordVerified notes in the catalog which backups are damaged. The repository's markers do not show every kind of
// damage, and only those of the configured repository are read.
func (m *monitor) recordVerified(ctx context.Context, job backups.Job, result wire.BackupsVerified, keys atrest.Keyring) {
	m.updateCatalog(func(catalog []entry) []entry {
		for _, b := range result.Backups {
			i := indexOf(catalog, b.ID)
			if i < 0 || catalog[i].Repo != result.Repo || b.LostChunks > 0 || b.Key != "" && !keys.Has(b.Key) {
				continue
			}
			catalog[i].setProblem("")
			if !b.OK {
				catalog[i].setProblem(wire.BackupDamaged)
			}
		}
		return catalog
	})
	m.changed(ctx, job)
}

// RecordFile notes that this node has sent a whole backup file, which needs the named key.
func (s *Service) RecordFile(info dump.Info, key string) {
	e := newEntry(wire.Backup{At: s.deps.Cluster.Now().Std(), Node: info.Node, Key: key, LostChunks: int64(info.LostChunks)}, "", "")
	s.monitor.updateCatalog(func(catalog []entry) []entry { return addEntry(catalog, e) })
	concurrent.Signal(s.monitor.wake)
}

// SetKeys reports the keys that the key source has just supplied, which are none if it has failed. It must also be
// called after the active key has changed. It does not block.
func (s *Service) SetKeys(keys atrest.Keyring) {
	var before knowledge
	active := s.activeKey()
	s.monitor.update(func(k *knowledge) { before, k.keys, k.activeKey = *k, keys, active })
	if active != before.activeKey {
		concurrent.Signal(s.wake)
	}
	if active != before.activeKey || !slices.Equal(keys.Keys, before.keys.Keys) {
		s.monitor.recheck()
	}
}

// Recovery returns what could be restored if all nodes were lost now, or nil on a test copy. It does not block.
func (s *Service) Recovery() *wire.Recovery {
	if s.deps.Cluster.IsTestCopy() {
		return nil
	}
	r := s.monitor.snapshot().recovery(s.monitor.recorded())
	if r.Unusable != nil && s.deps.Owner.Lost() != nil { // a new backup would be refused
		r.Unusable.Advice = ownership.Advice
	}
	return &r
}
