// Package repository stores incremental backups in a directory or an object store (doc/design/backup.md).
//
// [Create] writes a backup of a running node. [Open] returns a [Repository], which lists, verifies and prunes
// backups. A [Reader] reads the records and bodies of one backup, or restores all of it to a new data directory.
package repository

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"path"
	"syscall"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// The objects of a repository are:
//
//	config                 marks the location as a repository, and holds its format
//	backups/<backup>       the manifest of a backup
//	packs/<xx>/<pack>      body chunks; xx is the start of the pack's ID
//	state/<pack>           part of one backup's records
//	index/<pack>           part of one backup's index
//	checkpoints/<backup>   the packs that an unfinished backup has written so far
//	locks/<backup>         a running backup, with its heartbeat in locks/<backup>.alive[<number>]
//	owners/<cluster>       the ownership marker of a cluster's backups; see ownership.MarkerStore
//	damaged/<pack>         empty: Verify has found that the pack is damaged
const (
	configName    = "config"
	manifestDir   = "backups"
	packDir       = "packs"
	stateDir      = "state"
	indexDir      = "index"
	checkpointDir = "checkpoints"
	lockDir       = "locks"
	damagedDir    = "damaged"
	ownerDir      = "owners"
)

const (
	format         = 1 // version of the layout and of all its objects
	configKind     = "bsmtpd backup repository"
	maxConfigBytes = 64 << 10
)

// ErrEmpty is the cause of Open's error for a location that is missing or has no objects.
var ErrEmpty = errors.New("no backup repository")

// config is the contents of the object configName.
type config struct {
	Kind   string `json:"kind"`
	Format int    `json:"format"`
}

// Options configures a Repository.
type Options struct {
	Keyring atrest.Keyring // decrypts backups; List does not need it, and Prune uses it only if it has a Source
	Rand    *rand.Rand     // source of IDs; only Create needs it
	Name    string         // the location, for messages; the default is the store's name
}

// Progress describes a running operation.
type Progress struct {
	Phase      string `json:"phase"`
	Bytes      int64  `json:"bytes"`
	TotalBytes int64  `json:"total_bytes"` // 0 if it is unknown
}

// progressMeter counts bytes for an optional callback.
type progressMeter struct {
	Progress
	report func(Progress)
}

func (m *progressMeter) begin(phase string, total int64) {
	m.Progress = Progress{Phase: phase, TotalBytes: total}
	m.add(0)
}

func (m *progressMeter) add(bytes int) {
	if m.Bytes += int64(bytes); m.report != nil {
		m.report(m.Progress)
	}
}

// Repository is an open repository. It is safe for concurrent use.
type Repository struct {
	store   objstore.Store
	keyring atrest.Keyring
	name    string

	configLost bool // the config object is missing or damaged, but a manifest identifies the repository
}

// Open opens an existing repository without modifying it. The error has kind mail.NotFound and wraps ErrEmpty if the
// location is missing or empty. It has kind mail.Denied if the location holds other files or a newer format.
func Open(ctx context.Context, store objstore.Store, o Options) (*Repository, error) {
	r := newRepository(store, o)
	if err := r.checkConfig(ctx); err != nil {
		return nil, err
	}
	return r, nil
}

func newRepository(store objstore.Store, o Options) *Repository {
	if o.Name == "" {
		o.Name = store.String()
	}
	return &Repository{store: store, keyring: o.Keyring, name: o.Name}
}

func (r *Repository) checkConfig(ctx context.Context) error {
	data, err := r.readObject(ctx, configName, maxConfigBytes)
	if err != nil && !isDamage(err) {
		return err
	}
	var c config
	if json.Unmarshal(data, &c) == nil && c.Kind == configKind && c.Format > 0 {
		if c.Format > format {
			return mail.Failf(mail.Denied, "repository %s has format %d, but this build reads format %d; use a newer build", r.name, c.Format, format)
		}
		return nil
	}
	err = r.eachManifest(ctx, manifestDir, func(m *manifest) error {
		r.configLost = r.configLost || m.Damage == ""
		return nil
	})
	if err != nil || r.configLost {
		return err
	}
	return r.notRepositoryError(ctx)
}

// notRepositoryError returns the error for a location that has neither a config object nor a manifest.
func (r *Repository) notRepositoryError(ctx context.Context) error {
	err := r.store.List(ctx, "", func(o objstore.Object) error {
		return mail.Failf(mail.Denied, "%s is not a backup repository, and is not empty (it contains %q); check the path, or use an empty location for a new repository", r.name, o.Name)
	})
	if err != nil {
		return err
	}
	return mail.Failf(mail.NotFound, `%w at %s; check the location, or create one with "bsmtpd backup create"`, ErrEmpty, r.name)
}

// initialize writes the config object if the location is empty or has lost it.
func (r *Repository) initialize(ctx context.Context) error {
	err := r.checkConfig(ctx)
	if !errors.Is(err, ErrEmpty) && (err != nil || !r.configLost) {
		return err
	}
	data, _ := json.Marshal(config{configKind, format}) // cannot fail
	return r.store.Put(ctx, configName, append(data, '\n'))
}

// readObject reads a whole object. An object that is larger than limit is damaged.
func (r *Repository) readObject(ctx context.Context, name string, limit int64) ([]byte, error) {
	in, err := r.store.Get(ctx, name, 0, limit+1)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	var buf bytes.Buffer
	if _, err := buf.ReadFrom(in); err != nil {
		return nil, err
	}
	if int64(buf.Len()) > limit {
		return nil, mail.Failf(mail.Broken, "it is larger than %d bytes", limit)
	}
	return buf.Bytes(), nil
}

// packObject returns the name of a pack in one of the directories that hold packs or their markers.
func packObject(dir string, id pack.ID) string {
	name := id.String()
	if dir == packDir {
		return path.Join(dir, name[:2], name)
	}
	return path.Join(dir, name)
}

// listPacks returns the size of each pack in dir. It ignores objects with other names.
func (r *Repository) listPacks(ctx context.Context, dir string) (map[pack.ID]int64, error) {
	sizes := map[pack.ID]int64{}
	return sizes, r.store.List(ctx, dir, func(o objstore.Object) error {
		if id, err := pack.ParseID(path.Base(o.Name)); err == nil && packObject(dir, id) == o.Name {
			sizes[id] = o.Size
		}
		return nil
	})
}

// isDamage reports whether err means that an object is missing or corrupt, rather than that the store has failed.
func isDamage(err error) bool {
	return errors.Is(err, objstore.ErrNotFound) || errors.Is(err, pack.ErrCorrupt) || errors.Is(err, pack.ErrNoKey) ||
		errors.Is(err, syscall.EIO) || mail.KindOf(err) == mail.Broken
}
