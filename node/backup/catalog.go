package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/host"
)

// A node knows of backups from two sources: its catalog, which is a file with the backups that it has made, and a
// listing of the configured repository.

const (
	catalogName     = "backups.json" // in the data directory
	maxCatalog      = 20             // entries
	maxCatalogBytes = 1 << 20
	maxCauseLength  = 1000 // characters of an error message, which is sent to other nodes
)

// problemTexts holds the values of wire.KnownBackup.Problem that do not depend on the keys.
var problemTexts = map[wire.BackupCause]string{
	wire.BackupLacksMail:  "it lacks mail that the node could not read",
	wire.BackupDamaged:    "it is damaged",
	wire.BackupMissing:    "it is no longer in the repository",
	wire.BackupUnreadable: "the repository cannot be read",
}

// entry is a backup in the catalog or in a listing.
type entry struct {
	wire.KnownBackup
	Setting string `json:"setting,omitempty"` // the value of backup.repo that names its repository; empty for other backups
}

func newEntry(b wire.Backup, repo, setting string) entry {
	e := entry{wire.KnownBackup{ID: b.ID, At: b.At, Node: b.Node, Repo: repo, Key: b.Key}, setting}
	if b.LostChunks > 0 {
		e.setProblem(wire.BackupLacksMail)
	}
	return e
}

// setProblem sets the cause and the text of the entry's problem. An empty cause clears both.
func (e *entry) setProblem(cause wire.BackupCause) { e.Cause, e.Problem = cause, problemTexts[cause] }

func indexOf(entries []entry, id string) int {
	return slices.IndexFunc(entries, func(e entry) bool { return e.ID == id && id != "" })
}

// addEntry returns the catalog with e as its first entry, and without the entries that e supersedes.
func addEntry(catalog []entry, e entry) []entry {
	out := []entry{e}
	for _, old := range catalog {
		if superseded := old.Repo == e.Repo && old.Key == e.Key && (e.Problem == "" || old.Problem != ""); !superseded {
			out = append(out, old)
		}
	}
	return out[:min(len(out), maxCatalog)]
}

func (d Deps) catalogFile() string { return d.Host.FS.PathJoin(d.Mail.Dir, catalogName) }

// loadCatalog returns the node's catalog, newest first. An unreadable one is empty.
func loadCatalog(d Deps) (catalog []entry) {
	data, err := host.ReadFile(d.Host.FS, d.catalogFile(), maxCatalogBytes)
	if err == nil {
		err = json.Unmarshal(data, &catalog)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.Log.Warn("cannot read the list of this node's backups", "file", d.catalogFile(), "error", err)
		return nil
	}
	return catalog
}

func saveCatalog(d Deps, catalog []entry) {
	data, _ := json.Marshal(catalog) // cannot fail
	if err := host.WriteFile(d.Host.FS, d.catalogFile(), data); err != nil {
		d.Log.Warn("cannot save the list of this node's backups", "error", err)
	}
}

// listOwn returns the backups in repo that this cluster has made or that the catalog has, newest first. They include
// those from before a restore. A backup that is older than an intact one with the same key is not checked, because it
// cannot be the newest restorable one.
func (m *monitor) listOwn(ctx context.Context, repo Repo, setting string, catalog []entry) (listed []entry, err error) {
	opened, all, err := repo.open(ctx)
	if errors.Is(err, repository.ErrEmpty) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	isComplete, err := opened.CompletenessCheck(ctx)
	if err != nil {
		return nil, err
	}
	self, hasIntact := m.s.deps.Cluster.Identity(), map[string]bool{} // by key
	for _, b := range slices.Backward(backupsToWire(all)) {
		e := newEntry(b, repo.Store.String(), setting)
		if i := indexOf(catalog, b.ID); i >= 0 {
			e.KnownBackup = catalog[i].KnownBackup      // also known if the manifest is damaged
			if e.ProblemCause() == wire.BackupMissing { // the disk is back
				e.setProblem(newEntry(b, "", "").Cause)
			}
		} else if isInherited := b.Cluster == self.RestoredFrom && b.Damage == "" && b.At.Before(self.Created.Std()); b.Foreign || b.Cluster != repo.Cluster && !isInherited {
			continue
		}
		if e.Checked = time.Now().UTC(); e.Problem == "" && !hasIntact[e.Key] {
			if hasIntact[e.Key], err = isComplete(e.ID); err != nil {
				return nil, err
			}
			if !hasIntact[e.Key] {
				e.setProblem(wire.BackupDamaged)
			}
		}
		listed = append(listed, e)
	}
	return listed, nil
}

// withAbsent returns listed and those of the expected backups that it lacks, with the reason. cause is the error of
// the listing.
func withAbsent(listed, expected []entry, setting string, cause error) []entry {
	for _, e := range expected {
		if e.Setting != setting || indexOf(listed, e.ID) >= 0 {
			continue
		}
		e.setProblem(wire.BackupMissing)
		if cause != nil {
			e.setProblem(wire.BackupUnreadable)
			e.Problem += fmt.Sprintf(" (%.*s)", maxCauseLength, cause)
		}
		listed = append(listed, e)
	}
	return listed
}
