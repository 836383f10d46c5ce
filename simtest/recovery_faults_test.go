package simtest

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/backup"
)

// recoveryFault is a fault of one side. It calls release as soon as the request that is being held may continue, and
// leaves the side's server running.
type recoveryFault struct {
	name     string
	destroys bool // it can destroy the last copy of a message
	inject   func(r *recoveryRun, s *side, release func())
}

var recoveryFaults = []recoveryFault{
	{"the server is killed", false, (*recoveryRun).kill},
	{"an older backup is restored", true, (*recoveryRun).restoreOlderBackup},
	{"an old copy of the data directory is put back", true, (*recoveryRun).putBackImage},
	{"the object store is lost", true, func(r *recoveryRun, s *side, release func()) { r.loseObjects(s, release, 1) }},
	{"some objects are lost", true, func(r *recoveryRun, s *side, release func()) { r.loseObjects(s, release, 0.4) }},
	{"the object store is full", false, func(r *recoveryRun, s *side, _ func()) { r.bucket.fill(s.Config.Objects.Prefix) }},
	{"the repository is full", false, func(r *recoveryRun, s *side, _ func()) { r.bucket.fill(s.repoPrefix()) }},
	{"the running server is cloned", false, (*recoveryRun).cloneRunning},
	{"the stopped server is cloned, and starts first", false, func(r *recoveryRun, s *side, release func()) { r.cloneStopped(s, release, false) }},
	{"the stopped server is cloned, and the clone starts first", false, func(r *recoveryRun, s *side, release func()) { r.cloneStopped(s, release, true) }},
}

// powerOff crashes a side's server. Its clone may then take its place.
func (r *recoveryRun) powerOff(s *side, release func()) {
	s.Crash()
	r.bucket.setMayOwn(s.clone, true)
	release()
}

func (r *recoveryRun) kill(s *side, release func()) {
	r.powerOff(s, release)
	time.Sleep([]time.Duration{0, 3 * time.Second, 40 * time.Second, 2 * time.Minute}[r.rng.IntN(4)])
	s.Start()
}

func (r *recoveryRun) putBackImage(s *side, release func()) {
	r.powerOff(s, release)
	s.isPutBack = true
	s.node().RestoreImage(s.images[r.rng.IntN(len(s.images))].afterCrash(100, r.dataRNG))
	s.Start()
}

// restoreOlderBackup follows doc/howto/backup.md with a random backup, and enables object storage with a new prefix.
func (r *recoveryRun) restoreOlderBackup(s *side, release func()) {
	r.powerOff(s, release)
	time.Sleep(time.Second) // the request that was held may delete a backup
	backups := r.listBackups(s)
	d, err := r.restoreBackup(s, backup.RestoreOptions{Backup: backups[r.rng.IntN(len(backups))].ID, SuspendDelivery: r.rng.IntN(2) == 0, AllowDamaged: true})
	s.must("restore a backup", err)
	if s == r.destination {
		writeTokenFile(s.World, d)
	}
	s.restores++
	s.isPutBack = true
	s.node().disk, s.Config.Objects.Prefix = d, fmt.Sprintf("%s-%d/", s.name, s.restores)
	s.images = []*disk{d.afterCrash(100, r.dataRNG)}
	s.Start()
	s.Objects("enable")
}

// openRepo opens a side's repository from another machine.
func (r *recoveryRun) openRepo(s *side, d *disk) (host.Host, backup.Repo) {
	random := randSource(r.dataRNG.Uint64())
	h := host.Host{Net: r.source.senders, DNS: s.DNS, FS: d, Rand: random.stream}
	store, err := backup.OpenStore(context.Background(), h, backup.Location{Repo: s.Config.Backup.Repo, S3: s.Config.Backup.S3, Getenv: func(string) string { return "" }})
	s.must("open the repository", err)
	return h, backup.Repo{Host: h, Store: store}
}

// restoreBackup restores a backup to a new disk.
func (r *recoveryRun) restoreBackup(s *side, o backup.RestoreOptions) (*disk, error) {
	d := newDisk()
	d.setFree(diskBytes / 2)
	h, repo := r.openRepo(s, d)
	result, err := node.RestoreFromRepo(context.Background(), h, s.Config.Node, repo, o)
	s.Logf("backup %s of the %s, made at %s, is restored: %v", result.Backup.ID, s.name, formatSimTime(result.Backup.At), err)
	return d, err
}

// loseObjects deletes each object of a side's store with the given probability.
func (r *recoveryRun) loseObjects(s *side, release func(), probability float64) {
	for _, key := range s.Store.Keys() {
		if strings.HasPrefix(key, s.Config.Objects.Prefix) && r.dataRNG.Float64() < probability {
			s.Logf("%s is lost", key)
			s.Store.put(key, nil)
		}
	}
	release()
	time.Sleep(100 * time.Millisecond) // a pack that has already been read back is still committed
}

// clone is a server that runs on a copy of a side's disk, with the side's configuration. No mail or move reaches it.
type clone struct {
	side
	access *cloneAccess
}

func (r *recoveryRun) cloneRunning(s *side, release func()) {
	c := r.copyServer(s)
	release()
	c.Start()
	r.experiment(c)
}

func (r *recoveryRun) cloneStopped(s *side, release func(), cloneStartsFirst bool) {
	s.node().proc.cancel()
	release()
	s.node().terminate() // an HTTP client may still be connecting
	time.Sleep(time.Second)
	c := r.copyServer(s)
	first, second := s, &c.side
	if cloneStartsFirst {
		first, second = second, first
		r.bucket.setMayOwn(c, true)
	}
	first.Start()
	time.Sleep([]time.Duration{time.Second, 10 * time.Second, 2 * time.Minute}[r.rng.IntN(3)])
	second.Start()
	r.experiment(c)
}

// copyServer returns a clone that has not started. It replaces the side's previous one.
func (r *recoveryRun) copyServer(s *side) *clone {
	s.removeClone()
	w := newSibling(r.source.World, r.rng.Uint64())
	w.Store, *w.Config = s.Store, *s.Config
	n := w.addNumberedNode(firstCloneNode + len(r.clones))
	n.disk = s.node().disk.afterCrash(100, r.dataRNG)
	n.disk.setFree(diskBytes / 2)
	s.clone = &clone{side{World: w, name: "clone of the " + s.name}, r.bucket.addClone(n.addr)}
	r.clones = append(r.clones, s.clone)
	s.Logf("%s is a %s", n.name, s.clone.name)
	return s.clone
}

// sharesIDWithClone reports whether a clone has the side's cluster ID. After a restore, it alone owns the former ID.
func (s *side) sharesIDWithClone() bool {
	return s.clone != nil && s.clone.clusterID() == s.clusterID()
}

func (s *side) removeClone() {
	if s.clone != nil {
		s.clone.Crash()
		s.clone = nil
	}
}

// experiment does on a clone what someone would who takes it for a harmless test server.
func (r *recoveryRun) experiment(c *clone) {
	time.Sleep([]time.Duration{0, 5 * time.Second, 80 * time.Second}[r.rng.IntN(3)])
	r.sendMail()
	for _, s := range r.sides() {
		r.run(s, "backup create")
	}
	for _, command := range []string{"backup create", "backup prune --keep-last 1", "objects compact", "account move jansen --cancel", "account move jansen --end-forwarding"} {
		if r.rng.IntN(2) == 0 {
			r.run(&c.side, command)
		}
	}
}

// sharedBucket sees every request to the ObjectStore. It limits the size of prefixes, and checks what clones do.
type sharedBucket struct {
	store    *ObjectStore
	announce func(event)

	mu     sync.Mutex      // guards the fields below, and those of each cloneAccess
	limits map[string]int  // bytes, by prefix
	seen   map[string]bool // the keys that have been written
	clones map[netip.Addr]*cloneAccess

	cloneHasDeleted bool // see takeCloneDeletion
}

// cloneAccess is what a clone may do in the bucket.
type cloneAccess struct {
	known   map[string]bool // the keys that were written before it was cloned, or by itself
	mayOwn  bool            // it may have become the owner, because the original was not running
	changed time.Time       // when mayOwn was last set

	hasFailed bool // a violation has been reported
}

func (b *sharedBucket) intercept(r *http.Request, key string, size int, execute func()) (full bool) {
	e := event{method: r.Method, key: key}
	isClone := b.record(netip.MustParseAddrPort(r.RemoteAddr).Addr(), e)
	if !isClone {
		b.announce(e)
	}
	if r.Method == http.MethodPut && !b.hasRoom(key, size) {
		return true
	}
	execute()
	if e.isReply = true; !isClone {
		b.announce(e)
	}
	return false
}

// record notes a request, and fails the test if it comes from a clone that must not make it.
func (b *sharedBucket) record(from netip.Addr, e event) (isClone bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.clones[from]
	if e.method == http.MethodPut {
		if b.seen[e.key] = true; c != nil {
			c.known[e.key] = true
		}
	}
	_, name, _ := strings.Cut(e.key, "/")
	isData := strings.HasPrefix(name, "packs/") || strings.HasPrefix(name, "backups/")
	switch {
	case c == nil || !isData || e.method != http.MethodPut && e.method != http.MethodDelete:
	case c.hasFailed:
	case e.method == http.MethodPut && !strings.Contains(e.key, "-backups/") && time.Since(c.changed) < time.Minute: // until its next check
	case !c.mayOwn:
		c.hasFailed = true
		b.store.w.reportViolation(recoveryInvariant, "a clone that is not the owner has sent %s %s", e.method, e.key)
	case b.seen[e.key] && !c.known[e.key]:
		c.hasFailed = true
		b.store.w.reportViolation(recoveryInvariant, "a clone has deleted %s, which it did not know of", e.key)
	case e.method == http.MethodDelete:
		b.cloneHasDeleted = true
	}
	return c != nil
}

// takeCloneDeletion reports whether a clone has deleted data since the last call.
func (b *sharedBucket) takeCloneDeletion() (deleted bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	deleted, b.cloneHasDeleted = b.cloneHasDeleted, false
	return deleted
}

func (b *sharedBucket) addClone(addr netip.Addr) *cloneAccess {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clones[addr] = &cloneAccess{known: maps.Clone(b.seen)}
	return b.clones[addr]
}

// setMayOwn sets whether a clone may act as the owner. c may be nil.
func (b *sharedBucket) setMayOwn(c *clone, may bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c != nil {
		c.access.mayOwn, c.access.changed = may, time.Now()
	}
}

// fill makes a prefix full. As with a quota, deleting objects makes room again.
func (b *sharedBucket) fill(prefix string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limits[prefix] = b.usedBytes(prefix)
}

// addSpace removes the limit of a prefix.
func (b *sharedBucket) addSpace(prefix string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.limits, prefix)
}

func (b *sharedBucket) hasRoom(key string, size int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	prefix := key[:strings.Index(key, "/")+1]
	limit, found := b.limits[prefix]
	return !found || b.usedBytes(prefix)+size <= limit
}

func (b *sharedBucket) usedBytes(prefix string) (n int) {
	for _, key := range b.store.Keys() {
		if o, _ := b.store.object(key); strings.HasPrefix(key, prefix) {
			n += len(o.data)
		}
	}
	return n
}
