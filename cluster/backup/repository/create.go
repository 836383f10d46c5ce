package repository

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// Source is the node that Create backs up.
type Source struct {
	Cluster, Node string
	Key           *atrest.Key // nil if the backup is not encrypted

	Host, RestoredFrom string // as in Backup

	// Snapshot returns a snapshot of the state, which the caller closes as dump.Stream does. If pinLog is set, the
	// node postpones log truncation meanwhile.
	Snapshot func(pinLog bool) (dump.Source, error)

	Exclude []string // key prefixes of the records to omit

	// Recover tries to remove the cause of an error in reading the state, and reports whether to try again. It may
	// be nil.
	Recover func(error) bool

	// Applied returns the index of the last applied entry. Its rate of change shows whether the node is busy. If it
	// is nil, the backup runs at full speed.
	Applied func() uint64

	// Running is set while a backup of the node runs.
	Running *atomic.Bool
}

// CreateOptions configures Create. Options.Keyring is ignored, because the Source has the key.
type CreateOptions struct {
	Options
	Progress func(Progress)     // may be nil
	Owner    *ownership.Service // may be nil

	packBytes int // replaces pack.TargetSize in tests
}

// CreateResult describes a new backup.
type CreateResult struct {
	Backup
	Parent   string   `json:"parent,omitempty"` // the backup whose packs were reused
	Warnings []string `json:"warnings,omitempty"`
}

// Create writes a backup of a running node, and initializes the repository first if the location is empty. It writes
// only the bodies that the cluster's previous backup lacks. If it fails or is killed, all earlier backups stay
// intact, and the next backup reuses most of what it has written.
func Create(ctx context.Context, store objstore.Store, src Source, o CreateOptions) (CreateResult, error) {
	if !src.Running.CompareAndSwap(false, true) {
		return CreateResult{}, mail.Failf(mail.Conflict, "node %s is already writing a backup; wait until it has finished", src.Node)
	}
	defer src.Running.Store(false)
	c := newCreation(store, src, o)
	c.progress.begin(phaseOwner, 0)
	err := c.owner.Verify(ctx, Place(store, src.Cluster))
	if err == nil {
		err = c.repo.initialize(ctx)
	}
	if err == nil { // claims a new repository
		err = c.confirmOwner(ctx)
	}
	if err != nil {
		return CreateResult{}, err
	}
	if c.lock, err = c.repo.acquireLock(ctx, c.manifest.ID, lockOwner{src.Cluster, src.Node}); err != nil {
		return CreateResult{}, err
	}
	defer c.lock.release(ctx)
	defer c.out.wait() // after an error, an upload may still be running
	if err := c.run(ctx); err != nil {
		return CreateResult{}, fmt.Errorf("the backup was not completed: %w", err)
	}
	c.result.Backup = c.manifest.Backup
	return c.result, nil
}

// confirmOwner checks that no other copy of the cluster owns its backups, and stamps the manifest.
func (c *creation) confirmOwner(ctx context.Context) (err error) {
	c.manifest.Owner, err = c.owner.Confirm(ctx, Place(c.repo.store, c.src.Cluster))
	return err
}

// creation is the state of one call of Create.
type creation struct {
	repo     *Repository
	src      Source
	owner    *ownership.Service
	lock     *lock
	manifest manifest
	result   CreateResult

	out      *uploader
	bases    bases
	rewrite  rewritePlan
	ahead    []plannedChunk // the chunks that follow the current one of a pass, if readAhead has run
	pacer    *pacer
	progress progressMeter

	checkValid func() error // fails if the node has replaced its state since the backup began
	temporary  []string     // objects to delete once the backup is complete
}

func newCreation(store objstore.Store, src Source, o CreateOptions) *creation {
	var keys backupKeys
	if o.Keyring = (atrest.Keyring{}); src.Key != nil {
		o.Keyring.Keys, keys = []atrest.Key{*src.Key}, deriveKeys(*src.Key)
	}
	now := time.Now()
	// The time and the node are included because a simulated host repeats its random numbers.
	random := rand.NewChaCha8(sha256.Sum256(fmt.Appendln(nil, o.Rand.Uint64(), o.Rand.Uint64(), o.Rand.Uint64(), o.Rand.Uint64(), now.UnixNano(), src.Cluster, src.Node)))
	c := &creation{
		repo: newRepository(store, o.Options), src: src, owner: o.Owner, pacer: newPacer(src.Applied), progress: progressMeter{report: o.Progress},
		out: &uploader{store: store, keys: keys, random: random, packBytes: cmp.Or(o.packBytes, pack.TargetSize)},
		manifest: manifest{Format: format, Backup: Backup{
			ID:   fmt.Sprintf("%s-%08x", now.UTC().Format(idTimeLayout), uint32(random.Uint64())),
			Time: mail.At(now), Cluster: src.Cluster, Node: src.Node, Key: keys.name, Host: src.Host, RestoredFrom: src.RestoredFrom,
		}},
	}
	c.bases = bases{repo: c.repo, key: keys.pack, warn: c.warn}
	return c
}

func (c *creation) warn(text string, args ...any) {
	if w := fmt.Sprintf(text, args...); !slices.Contains(c.result.Warnings, w) {
		c.result.Warnings = append(c.result.Warnings, w)
	}
}

func (c *creation) run(ctx context.Context) error {
	c.progress.begin(phaseRepository, 0)
	if err := c.findBases(ctx); err != nil {
		return err
	}
	for {
		err := c.copyBodies(ctx)
		if err == nil {
			err = c.copySnapshot(ctx)
		}
		if err == nil {
			return c.commit(ctx)
		}
		fork, ok := errors.AsType[*forkError](err)
		if !ok || fork.base.own {
			return err
		}
		c.warn("%v, so all messages were copied again", fork)
		c.result.Parent, c.bases.list = "", nil // this backup's own indexes may include the parent's data
	}
}

// findBases selects the backup and the checkpoints whose chunks can be reused.
func (c *creation) findBases(ctx context.Context) (err error) {
	var terms []term
	err = c.withSnapshot(func(s dump.Source) (err error) {
		terms, err = readTerms(s.Snapshot)
		return err
	})
	if err != nil {
		return err
	}
	checkpoints, _, err := c.repo.list(ctx, checkpointDir, func(*manifest) {})
	if err != nil {
		return err
	}
	for _, b := range slices.Backward(checkpoints) {
		if c.canReuse(b) && len(c.bases.list) < maxCheckpoints {
			if _, err := c.addBase(ctx, checkpointDir, b.ID, terms); err != nil {
				return err
			}
			c.temporary = append(c.temporary, backupObject(checkpointDir, b.ID))
		}
	}
	if err := c.findParent(ctx, terms); err != nil {
		return err
	}
	if c.bases.stored, err = c.repo.listPacks(ctx, packDir); err == nil {
		c.bases.damaged, err = c.repo.listPacks(ctx, damagedDir)
	}
	return err
}

// canReuse reports whether a backup is of the same cluster and has the same key. A backup thus needs only one key,
// and an encrypted backup never refers to plaintext.
func (c *creation) canReuse(b Backup) bool {
	return b.Damage == "" && !b.Foreign && b.Cluster == c.manifest.Cluster && b.Key == c.manifest.Key
}

// findParent adds the newest reusable backup as a base, or warns why there is none.
func (c *creation) findParent(ctx context.Context, terms []term) error {
	backups, sequence, err := c.repo.list(ctx, manifestDir, func(*manifest) {})
	if err != nil {
		return err
	}
	c.manifest.Sequence = sequence + 1
	var newest Backup // of this cluster, if it has any
	for _, b := range slices.Backward(backups) {
		switch {
		case b.Damage != "":
			c.warn("backup %s was ignored, because %s", b.ID, b.Damage)
		case b.Foreign:
		case c.canReuse(b):
			m, err := c.addBase(ctx, manifestDir, b.ID, terms)
			if m != nil {
				c.result.Parent, c.rewrite = b.ID, planRewrite(m.Index.Packs, c.manifest.Time)
			}
			if m != nil || err != nil {
				return err
			}
		case newest.ID == "" || b.Cluster == c.manifest.Cluster && newest.Cluster != b.Cluster:
			newest = b
		}
	}
	switch {
	case newest.ID == "":
	case newest.Cluster != c.manifest.Cluster:
		c.warn("repository %s holds backups of another cluster (%s), as it does after a restore; this is the first backup of cluster %s, and retention counts each cluster separately",
			c.repo.name, newest.Cluster, c.manifest.Cluster)
	case c.manifest.Key == "":
		c.warn("this backup is not encrypted, unlike backup %s, because node %s has no key", newest.ID, c.src.Node)
	default:
		c.warn("this is the first backup with key %s, so all messages were copied; earlier backups keep their old key or stay unencrypted", c.manifest.Key)
	}
	return nil
}

// addBase adds a backup or checkpoint as a base. It returns nil if that is gone or no longer reusable.
func (c *creation) addBase(ctx context.Context, dir, id string, terms []term) (*manifest, error) {
	m, err := c.repo.readManifest(ctx, dir, id)
	if err != nil || m == nil || !c.canReuse(m.Backup) {
		return nil, err
	}
	c.bases.list = append(c.bases.list, &base{name: "backup " + id, index: m.Index, through: lastBodyOf(commonIndex(m.Terms, terms))})
	return m, nil
}

// publish writes a manifest or checkpoint. It deletes the object again if the lock was lost meanwhile, because a prune
// may then be deleting its packs. A prune that deletes the lock later lists the object.
func (c *creation) publish(ctx context.Context, name string, m *manifest) error {
	if err := c.lock.check(ctx); err != nil {
		return err
	}
	putErr := c.out.put(ctx, name, m.encode(c.out.keys)) // a failed request may have taken effect
	err := c.lock.check(ctx)
	if errors.Is(err, errLockLost) {
		return errors.Join(err, c.repo.store.Delete(ctx, name))
	}
	return cmp.Or(putErr, err)
}

// commit writes the manifest, after checking that all its packs still exist.
func (c *creation) commit(ctx context.Context) error {
	stored, err := c.repo.listPacks(ctx, packDir)
	if err != nil {
		return err
	}
	for _, p := range c.manifest.Index.Packs {
		if stored[p.Pack.ID] != p.Size {
			return cmp.Or[error](c.lock.check(ctx), mail.Failf(mail.Conflict, "object %s has changed or disappeared meanwhile; try again", packObject(packDir, p.Pack.ID)))
		}
	}
	if err := c.confirmOwner(ctx); err != nil {
		return err
	}
	c.manifest.WrittenBytes = c.out.written
	if err := c.publish(ctx, backupObject(manifestDir, c.manifest.ID), &c.manifest); err != nil {
		return err
	}
	for _, name := range c.temporary {
		if c.repo.store.Delete(ctx, name) != nil {
			break // Prune deletes the rest
		}
	}
	if lost := c.manifest.LostChunks; lost > 0 {
		c.warn(`%d chunks of message data are unreadable on node %s or in the object store, and are missing from the backup; "bsmtpd backup verify" names the messages`, lost, c.src.Node)
	}
	return nil
}
