// Package backup runs a node's backups. [Service] performs the jobs of the API, and makes and prunes scheduled backups
// as [Config] says. [Repo] has the operations that the command line also performs without a server. Package
// cluster/backup/repository implements the repository format.
package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/api/backups"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/backup/partial"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Deps holds the dependencies of a Service.
type Deps struct {
	Host    host.Host
	Cluster *cluster.Node
	Owner   *ownership.Service
	Getenv  func(string) string // for the S3 credentials
	Mail    MailDisk

	CheckSpace func() error         // returns an error if the data directory's disk is too full for new mail
	IsReady    func() bool          // reports whether the node is fit to make a backup
	MaxAge     func() time.Duration // the setting node.max_backup_age

	ReclaimObjects func(ctx context.Context, newStore bool) error // see offload.Service.Reclaim

	// LoadKeys reads the keys that a restore would have from the key file or key command.
	LoadKeys func() (atrest.Keyring, error)

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Service runs the backup jobs of one node.
type Service struct {
	deps       Deps
	cfg        atomic.Pointer[Config]
	configured *configuredRepo
	restorer   *partial.Restorer
	schedule   *scheduler
	monitor    *monitor
	wake       chan struct{} // capacity 1; the settings or the key have changed
	metrics    metrics
	versioned  atomic.Pointer[string] // the setting backup.repo if its bucket keeps versions
	openErr    atomic.Pointer[error]  // see recordOpen

	creating  atomic.Bool // a backup is running; each pins a snapshot of the state store
	backingUp atomic.Bool // that backup uses the configured repository

	keyBackup chan struct{} // capacity 1; held during the backup after a key change

	mu       sync.Mutex // orders the start of a job and the shutdown
	stopping context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
}

var _ backups.Service = (*Service)(nil)

const (
	scheduleActor = "backup schedule" // in the audit log
	recordTimeout = 10 * time.Second

	maxAuditedBackups = 20 // IDs in the audit record of one pruning
)

var errBackupRunning = mail.Fail(mail.Limit, "a backup is already running on this node; wait for it to finish")

// New returns a Service. It does not access the repository.
func New(cfg Config, d Deps) *Service {
	s := &Service{deps: d, configured: newConfiguredRepo(cfg, d), restorer: partial.New(d.Cluster), wake: make(chan struct{}, 1)}
	s.restorer.CheckSpace = d.CheckSpace
	s.cfg.Store(&cfg)
	s.monitor, s.keyBackup = newMonitor(s), make(chan struct{}, 1)
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.schedule = &scheduler{node: d.Cluster.Identity().Node, config: s.config, now: func() time.Time { return d.Cluster.Now().Std() },
		jobs: serviceJobs{s}, peers: s.queryPeers, log: d.Log, keyChanged: s.needsBackupForKey,
		onFailure: func(operation string) { s.metrics.failures.WithLabelValues(operation).Inc() }}
	s.metrics = newMetrics(s)
	return s
}

func (s *Service) config() Config { return *s.cfg.Load() }

// SetConfig applies the reloadable settings.
func (s *Service) SetConfig(cfg Config) {
	if *s.cfg.Swap(&cfg) != cfg {
		concurrent.Signal(s.wake)
	}
}

// Run follows the schedule from when ready is closed. When ctx is canceled, it cancels all jobs and waits for them.
func (s *Service) Run(ctx context.Context, ready <-chan struct{}) error {
	select {
	case <-ready:
		if !s.deps.Cluster.IsTestCopy() {
			s.running.Go(func() { s.keepOwnership(ctx) })
			s.running.Go(func() { s.monitor.run(ctx) })
			s.schedule.run(ctx, s.wake)
		}
		<-ctx.Done()
	case <-ctx.Done():
	}
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
	return nil
}

// Warnings describes failed scheduled backups, a marker that prevents backups, and a newest backup that cannot be restored.
func (s *Service) Warnings() []string {
	out := append(s.schedule.warnings(), s.deps.Owner.BackupWarnings()...)
	if err := s.openErr.Load(); err != nil && len(out) == 0 {
		out = append(out, fmt.Sprintf("backups have stopped, because the repository cannot be opened: %v", *err))
	}
	backsUpOtherwise := s.config().Repo == "" && s.deps.MaxAge() == 0
	if r := s.Recovery(); r != nil && !backsUpOtherwise {
		out = append(out, recoveryWarnings(*r)...)
	}
	return out
}

func (s *Service) needsBackupForKey() bool {
	return s.monitor.snapshot().needsBackupForKey(s.monitor.initialKey)
}

// withRepo runs a job on its repository.
func (s *Service) withRepo(ctx context.Context, job backups.Job, run func(context.Context, Repo, *jobStore) error) error {
	return s.runJob(ctx, func(ctx context.Context) (err error) {
		opened := job.Store
		if opened == nil {
			if opened, err = s.configured.open(ctx, s.config()); err != nil {
				return err
			}
			defer s.checkVersioning(ctx, s.config().Repo, opened, &err)
			if s.deps.Cluster.IsTestCopy() {
				opened = objstore.ReadOnly(opened)
			}
		}
		store, cl := newJobStore(ctx, opened), s.deps.Cluster
		return run(ctx, Repo{Host: s.deps.Host, Store: store, Keyring: cl.BackupKeyring(), Cluster: cl.Identity().Cluster, Owner: s.deps.Owner, Progress: job.Progress}, store)
	})
}

// runJob runs a job, and cancels it at shutdown.
func (s *Service) runJob(ctx context.Context, run func(context.Context) error) (err error) {
	s.mu.Lock()
	if err = s.stopping.Err(); err == nil {
		s.running.Add(1)
		defer s.running.Done()
	}
	s.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()

	if err == nil {
		err = run(ctx)
	}
	if err != nil && s.stopping.Err() != nil {
		return &mail.Error{Kind: mail.Unavailable, Err: mail.ErrEnding}
	}
	return explain(err)
}

// List implements backups.Service. It also updates the result of Recovery, because other programs can change the
// repository.
func (s *Service) List(ctx context.Context) (wire.BackupList, error) {
	list, err := s.list(ctx)
	if err == nil {
		s.monitor.changed(ctx, backups.Job{})
	} else { // the caller must not wait for a second timeout
		s.monitor.recheck()
	}
	return list, err
}

func (s *Service) list(ctx context.Context) (list wire.BackupList, err error) {
	err = s.withRepo(ctx, backups.Job{}, func(ctx context.Context, repo Repo, _ *jobStore) error {
		list, err = repo.List(ctx)
		return err
	})
	return list, err
}

// Verify implements backups.Service.
func (s *Service) Verify(ctx context.Context, job backups.Job, ids []string) (result wire.BackupsVerified, err error) {
	if job.Store != nil && s.deps.Cluster.IsTestCopy() {
		job.Store = objstore.ReadOnly(job.Store)
	}
	err = s.withRepo(ctx, job, func(ctx context.Context, repo Repo, _ *jobStore) error {
		if repo.Keyring, err = s.deps.LoadKeys(); err != nil {
			return fmt.Errorf("a restore would fail: %w", err)
		}
		result, err = repo.Verify(ctx, ids)
		s.monitor.recordVerified(ctx, job, result, repo.Keyring)
		return err
	})
	return result, err
}

// Create implements backups.Service. It waits for the backup that follows a key change, so that a script can rotate the
// key and then back up.
func (s *Service) Create(ctx context.Context, job backups.Job) (wire.BackupCreated, error) {
	select {
	case s.keyBackup <- struct{}{}:
		<-s.keyBackup
	case <-ctx.Done():
		return wire.BackupCreated{}, ctx.Err()
	}
	created, err := s.create(ctx, job)
	if err != nil && ctx.Err() == nil && !errors.Is(err, errBackupRunning) && !errors.Is(err, errNoRepo) {
		s.metrics.failures.WithLabelValues(operationBackup).Inc()
		s.deps.Log.Warn("backup failed", "by", job.By, "error", err)
	}
	return created, err
}

func (s *Service) create(ctx context.Context, job backups.Job) (out wire.BackupCreated, err error) {
	if !s.creating.CompareAndSwap(false, true) {
		return out, errBackupRunning
	}
	defer s.creating.Store(false)
	isConfigured, start := job.Store == nil, time.Now()
	s.backingUp.Store(isConfigured)
	defer s.backingUp.Store(false)
	err = s.withRepo(ctx, job, func(ctx context.Context, repo Repo, store *jobStore) error {
		if s.deps.Cluster.IsTestCopy() {
			if err := checkTestCopyTarget(ctx, repo, isConfigured); err != nil {
				return err
			}
		}
		if isConfigured {
			if err := s.configured.checkNotEmptied(ctx, repo); err != nil {
				return err
			}
		}
		if err := s.deps.Cluster.Barrier(ctx); err != nil {
			return fmt.Errorf("cannot confirm that this node's data is current: %w", err)
		}
		result, err := repository.Create(ctx, store, s.deps.Cluster.BackupSource(), repository.CreateOptions{Options: repo.options(), Progress: repo.progress, Owner: repo.Owner})
		if isConfigured && errors.Is(err, syscall.EROFS) {
			return adviseOnDir(store.String(), err)
		}
		if err != nil {
			return err
		}
		out = wire.BackupCreated{Backup: backupToWire(result.Backup), Repo: store.String(), Parent: result.Parent,
			ReadBytes: store.readBytes.Load(), Seconds: time.Since(start).Seconds(), Warnings: result.Warnings}
		s.recordBackup(ctx, job.By, out)
		if isConfigured {
			s.configured.markUsed(store.String())
			s.schedule.recordBackup(out.Backup)
		}
		s.monitor.recordCreated(ctx, job, out)
		return nil
	})
	return out, err
}

// recordBackup reports a new backup to the log, the metrics and the cluster. The backup is valid even if that fails.
func (s *Service) recordBackup(ctx context.Context, by string, b wire.BackupCreated) {
	s.deps.Log.Info("backup completed", "backup", b.ID, "repo", b.Repo, "by", by, "bytes", b.WrittenBytes, "took", time.Duration(b.Seconds*float64(time.Second)))
	for _, w := range b.Warnings {
		s.deps.Log.Warn("backup warning", "backup", b.ID, "warning", w)
	}
	s.metrics.duration.Set(b.Seconds)
	s.metrics.size.Set(float64(b.Bytes))
	s.metrics.written.Add(float64(b.WrittenBytes))
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := command.Do(ctx, s.deps.Cluster, membership.RecordBackup{Node: b.Node, Bytes: b.WrittenBytes, By: by}); err != nil {
		s.deps.Log.Warn("cannot record the backup in the cluster state", "error", err)
	}
}

// Prune implements backups.Service. A dry run that selects nothing in a client's repository only updates the result of
// Recovery. It skips the ownership check, because the client may have verified an old copy of a repository.
func (s *Service) Prune(ctx context.Context, job backups.Job, r wire.PruneBackups) (result wire.BackupsPruned, err error) {
	if s.deps.Cluster.IsTestCopy() && !r.DryRun {
		return result, ErrTestCopy
	}
	if r.Keep == (wire.BackupRetention{}) && len(r.Remove) == 0 {
		if r.DryRun && job.Store != nil {
			return wire.BackupsPruned{Repo: job.Store.String(), DryRun: true}, s.withRepo(ctx, job, s.monitor.refreshCatalog)
		}
		r.Keep = s.config().Keep.Wire()
	}
	err = s.withRepo(ctx, job, func(ctx context.Context, repo Repo, _ *jobStore) error {
		if keys, err := s.deps.LoadKeys(); err == nil { // otherwise the last applied keys are used
			repo.Keyring = keys
		}
		if result, err = repo.Prune(ctx, r); r.DryRun || len(result.Removed) == 0 {
			return err
		}
		s.monitor.changed(ctx, job)
		var ids []string
		for _, b := range result.Removed {
			ids = append(ids, b.ID)
		}
		s.deps.Log.Info("backups pruned", "repo", result.Repo, "by", job.By, "removed", ids, "bytes", result.FreedBytes)
		audit := machine.AuditBackup{By: job.By, Action: machine.BackupPrune,
			Description: fmt.Sprintf("%d deleted: %s", len(ids), strings.Join(ids[:min(len(ids), maxAuditedBackups)], " "))}
		if err := command.Do(ctx, s.deps.Cluster, audit); err != nil {
			s.deps.Log.Warn("cannot record the pruning in the audit log", "error", err)
		}
		return err
	})
	if err == nil && !r.DryRun {
		s.schedule.recordPrune(nil)
	}
	return result, err
}

// serviceJobs runs the scheduler's jobs on the configured repository.
type serviceJobs struct{ s *Service }

func (j serviceJobs) newestIn(ctx context.Context, p period) (newest *wire.Backup, err error) {
	list, err := j.s.list(ctx)
	for i, b := range list.Backups {
		if b.Cluster == j.s.deps.Cluster.Identity().Cluster && !b.Foreign && p.contains(b.At) {
			newest = &list.Backups[i]
		}
	}
	return newest, err
}

func (j serviceJobs) backup(ctx context.Context) (wire.Backup, error) {
	if j.s.needsBackupForKey() {
		j.s.keyBackup <- struct{}{} // Create holds it only for a moment
		defer func() { <-j.s.keyBackup }()
	}
	created, err := j.s.create(ctx, backups.Job{By: scheduleActor})
	return created.Backup, err
}

func (j serviceJobs) prune(ctx context.Context) error {
	result, err := j.s.Prune(ctx, backups.Job{By: scheduleActor}, wire.PruneBackups{})
	for _, w := range result.Warnings {
		j.s.deps.Log.Warn("pruning warning", "repo", result.Repo, "warning", w)
	}
	if errors.Is(err, repository.ErrEmpty) {
		return nil // the first backup has failed
	}
	return err
}

func (j serviceJobs) isBackingUp() bool { return j.s.backingUp.Load() }
