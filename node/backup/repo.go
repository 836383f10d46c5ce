package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/mail"
)

// Location names a repository and says how to reach it.
type Location struct {
	Repo    string // a directory or an S3 URL
	S3      s3.Config
	Getenv  func(string) string // for the S3 credentials
	Mail    MailDisk
	MayInit bool // a missing directory is acceptable if its parent exists
}

// OpenStore opens the store of a repository. It returns an error if a directory is missing or does not respond.
func OpenStore(ctx context.Context, h host.Host, l Location) (objstore.Store, error) {
	if s3.IsURL(l.Repo) {
		store, err := s3.Open(h, l.Repo, l.S3, l.Getenv)
		return store, explain(err)
	}
	dir := newDirStore(h.FS, l.Repo, l.Mail)
	err := dir.probe(ctx, probeTimeout)
	if l.MayInit && errors.Is(err, fs.ErrNotExist) {
		err = newDirStore(h.FS, filepath.Dir(filepath.Clean(l.Repo)), l.Mail).probe(ctx, probeTimeout)
	}
	return dir, explain(err)
}

// explain gives a store's error the kind that determines the HTTP status. It drops the cause, so that the command line
// does not mistake an unreachable store for an unreachable server.
func explain(err error) error {
	switch {
	case errors.Is(err, objstore.ErrFull):
		return mail.Fail(mail.LowSpace, err.Error())
	case errors.Is(err, objstore.ErrUnreachable):
		return mail.Fail(mail.Unavailable, err.Error())
	}
	return err
}

// Repo is a backup repository as the API and the command line present it. Its methods need no running node.
type Repo struct {
	Host    host.Host
	Store   objstore.Store
	Keyring atrest.Keyring // List and Prune work without it
	Cluster string         // the ID of the user's own cluster; empty if unknown

	// Owner, if not nil, must confirm that Cluster may prune.
	Owner *ownership.Service

	Progress func(wire.BackupProgress) // may be nil
}

func (r Repo) options() repository.Options {
	return repository.Options{Keyring: r.Keyring, Rand: r.Host.Rand("backup"), Name: r.Store.String()}
}

func (r Repo) progress(p repository.Progress) {
	if r.Progress != nil {
		r.Progress(wire.BackupProgress{Phase: p.Phase, Bytes: p.Bytes, TotalBytes: p.TotalBytes})
	}
}

func (r Repo) open(ctx context.Context) (*repository.Repository, []repository.Backup, error) {
	repo, err := repository.Open(ctx, r.Store, r.options())
	if err != nil {
		return nil, nil, explain(err)
	}
	all, err := repo.List(ctx)
	return repo, all, explain(err)
}

// List returns the backups, oldest first. A location that holds no repository yet has none.
func (r Repo) List(ctx context.Context) (wire.BackupList, error) {
	_, all, err := r.open(ctx)
	if errors.Is(err, repository.ErrEmpty) {
		err = nil
	}
	return wire.BackupList{Repo: r.Store.String(), Backups: backupsToWire(all)}, err
}

// Verify checks the named backups, or all of them. Damage is reported in the result.
func (r Repo) Verify(ctx context.Context, ids []string) (wire.BackupsVerified, error) {
	repo, all, err := r.open(ctx)
	if err != nil {
		return wire.BackupsVerified{}, err
	}
	if len(all) == 0 {
		return wire.BackupsVerified{}, mail.Failf(mail.NotFound, "%s has no backups", r.Store)
	}
	result, err := repo.Verify(ctx, repository.VerifyOptions{Backups: r.resolveAll(all, ids), Progress: r.progress})
	return verifyResultToWire(r.Store.String(), result), explain(err)
}

// Prune deletes backups, and the data that only they need. The retention policy applies to one cluster, so that a
// test cluster or a restored one leaves the original's backups alone.
func (r Repo) Prune(ctx context.Context, p wire.PruneBackups) (wire.BackupsPruned, error) {
	if slices.Contains(p.Remove, "") {
		return wire.BackupsPruned{}, mail.Fail(mail.Invalid, "the ID of a backup to delete is empty")
	}
	repo, all, err := r.open(ctx)
	if err != nil {
		return wire.BackupsPruned{}, err
	}
	o := repository.PruneOptions{Remove: r.resolveAll(all, p.Remove), Cluster: r.Cluster, OwnCluster: r.Cluster, DryRun: p.DryRun,
		Keep: repository.Policy{Last: p.Keep.Last, Daily: p.Keep.Daily, Weekly: p.Keep.Weekly, Monthly: p.Keep.Monthly}}
	if o.History, err = r.Owner.VerifyToDelete(ctx, repository.Place(r.Store, r.Cluster)); err != nil {
		return wire.BackupsPruned{}, explain(err)
	}
	clusters := clustersOf(all)
	switch named := strings.ToLower(p.Cluster); {
	case named != "" && !slices.Contains(clusters, named):
		return wire.BackupsPruned{}, mail.Failf(mail.NotFound, "%s has no backups of cluster %s; see \"bsmtpd backup list\"", r.Store, p.Cluster)
	case named != "":
		o.Cluster = named
	case o.Cluster == "" && len(clusters) > 1 && !o.Keep.IsZero():
		return wire.BackupsPruned{}, mail.Failf(mail.Invalid, "%s has backups of several clusters (%s); select one with --cluster", r.Store, strings.Join(clusters, ", "))
	}
	result, err := repo.Prune(ctx, o)
	out := wire.BackupsPruned{Repo: r.Store.String(), DryRun: p.DryRun, Removed: backupsToWire(result.Removed), Kept: backupsToWire(result.Kept),
		FreedBytes: result.Bytes, Warnings: result.Warnings}
	if i := slices.IndexFunc(result.Kept, func(b repository.Backup) bool { return b.Foreign && b.Cluster == o.Cluster }); i >= 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the backups that another copy of this cluster has made, such as %s, are kept; to delete them, name them", result.Kept[i].ID))
	}
	r.correctFreedBytes(ctx, &out)
	others := slices.DeleteFunc(clusters, func(c string) bool { return c == o.Cluster })
	if len(others) > 0 && o.Cluster != "" && p.Cluster == "" && !o.Keep.IsZero() {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the backups of other clusters (%s) are kept; to prune them, use --cluster", strings.Join(others, ", ")))
	}
	return out, explain(err)
}

// openBackup opens the named backup. If name is empty, it opens the latest one, unless that is ambiguous: a test
// cluster may have written to the same repository.
func (r Repo) openBackup(ctx context.Context, name string) (*repository.Reader, error) {
	repo, all, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	reader, err := repo.OpenBackup(ctx, r.resolve(all, name))
	return reader, explain(err)
}

// resolve replaces "latest" or an empty name with the ID of r.Cluster's newest backup, if there is one.
func (r Repo) resolve(all []repository.Backup, name string) string {
	if name != "" && !strings.EqualFold(name, wire.LatestBackup) {
		return name
	}
	if id := newestOf(all, r.Cluster); id != "" && r.Cluster != "" {
		return id
	}
	return wire.LatestBackup
}

func (r Repo) resolveAll(all []repository.Backup, names []string) (ids []string) {
	for _, name := range names {
		ids = append(ids, r.resolve(all, name))
	}
	return ids
}

// newestOf returns the ID of a cluster's newest backup that is not foreign, or "".
func newestOf(all []repository.Backup, cluster string) string {
	for _, b := range slices.Backward(all) {
		if b.Cluster == cluster && !b.Foreign {
			return b.ID
		}
	}
	return ""
}

// clustersOf returns the sorted IDs of the clusters that made the backups.
func clustersOf(all []repository.Backup) (ids []string) {
	for _, b := range all {
		if b.Damage == "" {
			ids = append(ids, b.Cluster)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// RestoreOptions configures Repo.Restore.
type RestoreOptions struct {
	Backup          string // the latest one if empty
	Dir, Node       string // the new data directory and the node's name
	Now             mail.Time
	SuspendDelivery bool
	TestCopy        bool // see datadir.Identity
	AllowDamaged    bool // restore the rest if message data is missing or damaged

	Bodies datadir.BodyImporter // if nil, the bodies are stored in Dir
	Warn   func(string)         // called before the restore if the disk may be too small; may be nil
}

// Restored is the result of a full restore.
type Restored struct {
	Backup       wire.Backup
	Records      int64
	Messages     []wire.UnavailableMessage // messages whose data is lost
	MoreMessages int
	Warnings     []string
}

// Restore creates the data directory of a new single-node cluster from a backup. h gives the files their owner.
func (r Repo) Restore(ctx context.Context, h host.Host, o RestoreOptions) (Restored, error) {
	reader, err := r.openBackup(ctx, o.Backup)
	if err != nil {
		return Restored{}, err
	}
	result, err := reader.Restore(ctx, h, repository.RestoreOptions{Dir: o.Dir, Node: o.Node, Now: o.Now,
		SuspendDelivery: o.SuspendDelivery, TestCopy: o.TestCopy, AllowDamaged: o.AllowDamaged, Bodies: o.Bodies, Warn: o.Warn, Progress: r.progress})
	return Restored{backupToWire(result.Backup), int64(result.Info.Records), messagesToWire(result.Messages), result.MoreMessages, result.Warnings}, explain(err)
}
