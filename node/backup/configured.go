package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/mail"
)

const (
	// usedRepoName is the file in the data directory that names the repository of the node's last backup.
	usedRepoName     = "backup-repo"
	maxLocationBytes = 8 << 10
)

var errNoRepo = mail.Fail(mail.Conflict, "the server has no backup repository; name one with --repo, or set backup.repo and restart the server")

// configuredRepo opens the repository in the setting backup.repo.
type configuredRepo struct {
	deps Deps
	dir  *dirStore // nil unless the repository is a directory
}

func newConfiguredRepo(cfg Config, d Deps) *configuredRepo {
	c := &configuredRepo{deps: d}
	if dir := cfg.Dir(); dir != "" {
		c.dir = newDirStore(d.Host.FS, dir, d.Mail)
	}
	return c
}

// open returns the repository's store. It never creates a directory, because a missing one usually means that a disk
// is not mounted.
func (c *configuredRepo) open(ctx context.Context, cfg Config) (objstore.Store, error) {
	switch {
	case cfg.Repo == "":
		return nil, errNoRepo
	case c.dir != nil:
		return c.dir, adviseOnDir(c.dir.dir, c.dir.probe(ctx, probeTimeout))
	}
	store, err := s3.Open(c.deps.Host, cfg.Repo, cfg.S3, c.deps.Getenv)
	if err != nil {
		return nil, fmt.Errorf("backup.repo: %w", err)
	}
	return store, nil
}

// adviseOnDir names the setting and the remedy in an error about the configured directory.
func adviseOnDir(dir string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("backup.repo: %w; if it is new, run \"install -d -o %s -m 700 %s\"; then restart the server", err, host.UserName(os.Geteuid()), dir)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("backup.repo: %w; check the directory's owner, and restart the server if the directory was unavailable at startup", err)
	case errors.Is(err, syscall.EROFS):
		return fmt.Errorf("backup.repo: %w; under systemd, add the directory to ReadWritePaths with \"systemctl edit bsmtpd\"", err)
	}
	return fmt.Errorf("backup.repo: %w", err)
}

func (c *configuredRepo) usedFile() string {
	return c.deps.Host.FS.PathJoin(c.deps.Mail.Dir, usedRepoName)
}

// markUsed records that the node has made a backup at location.
func (c *configuredRepo) markUsed(location string) {
	if c.wasUsed(location) {
		return
	}
	if err := host.WriteFile(c.deps.Host.FS, c.usedFile(), []byte(location+"\n")); err != nil {
		c.deps.Log.Warn("cannot record the location of the backup repository", "error", err)
	}
}

func (c *configuredRepo) wasUsed(location string) bool {
	data, _ := host.ReadFile(c.deps.Host.FS, c.usedFile(), maxLocationBytes) // missing before the first backup
	return strings.TrimSuffix(string(data), "\n") == location
}

// checkNotEmptied returns an error if the repository has disappeared from its location. A backup would otherwise
// succeed in the mount point of a disk that is not mounted.
func (c *configuredRepo) checkNotEmptied(ctx context.Context, repo Repo) error {
	if !c.wasUsed(repo.Store.String()) {
		return nil
	}
	_, err := repository.Open(ctx, repo.Store, repo.options())
	if errors.Is(err, repository.ErrEmpty) {
		return mail.Failf(mail.Conflict, "backup.repo: %s is empty, but it had backups; check that its disk is mounted, or remove %s to start a new repository there",
			repo.Store, c.usedFile())
	}
	return err
}

// ProbeDir returns an error if the repository's directory is missing or unreadable. It returns within
// startupProbeTimeout even if the file system hangs.
func ProbeDir(h host.Host, cfg Config, dataDir string) error {
	return newDirStore(h.FS, cfg.Dir(), MailDisk{Dir: dataDir}).probe(context.Background(), startupProbeTimeout)
}

// CheckRepo returns an error if this process could not make a backup in the configured repository. It changes nothing
// and does not contact an S3 service.
func CheckRepo(ctx context.Context, h host.Host, cfg Config, dataDir string, getenv func(string) string) error {
	if cfg.Repo == "" {
		return nil
	}
	if cfg.Dir() == "" {
		_, err := newConfiguredRepo(cfg, Deps{Host: h, Getenv: getenv}).open(ctx, cfg)
		return err
	}
	err := ProbeDir(h, cfg, dataDir)
	if err == nil && host.CheckWritable(h.FS, cfg.Dir()) != nil {
		err = fmt.Errorf("user %s cannot write to %s; make that user its owner", host.UserName(os.Geteuid()), cfg.Dir())
	}
	return adviseOnDir(cfg.Dir(), err)
}
