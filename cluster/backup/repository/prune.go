package repository

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// maxSweeps limits how often Prune starts again because a backup has finished or was removed meanwhile.
const maxSweeps = 3

// PruneOptions configures Repository.Prune. Without Keep and Remove, only unreferenced objects are deleted.
type PruneOptions struct {
	Keep    Policy   // applies to the backups of each cluster separately, except foreign ones
	Cluster string   // if set, Keep applies only to this cluster
	Remove  []string // backups to remove regardless of Keep; names as for Find
	DryRun  bool     // report the result, but change nothing

	// History, if not nil, says which backups of OwnCluster are foreign. It replaces the history in that cluster's
	// marker, which cannot be written in a full repository.
	History    *ownership.History
	OwnCluster string
}

// PruneResult is the result of Repository.Prune.
type PruneResult struct {
	Removed  []Backup `json:"removed"`
	Kept     []Backup `json:"kept"`
	Objects  int      `json:"objects"` // packs deleted
	Bytes    int64    `json:"bytes"`   // their size
	Warnings []string `json:"warnings,omitempty"`
}

// Prune removes backups, and then deletes the objects that no remaining backup needs. It writes nothing, so it works
// in a full repository. If it fails or is killed, all remaining backups stay intact, and the result says what has
// been done.
//
// While a backup is running, Prune removes backups but leaves their objects to the next call, with a warning. If a
// remaining manifest is unreadable, it leaves the objects and returns an error of kind mail.Broken.
func (r *Repository) Prune(ctx context.Context, o PruneOptions) (PruneResult, error) {
	result := PruneResult{Removed: []Backup{}, Kept: []Backup{}}
	remove, err := r.selectForRemoval(ctx, o, &result)
	if err != nil {
		return result, err
	}
	if len(remove)+len(result.Kept) == 0 { // the manifests may be missing only temporarily
		result.Warnings = append(result.Warnings, "no space was freed, because the repository has no backup")
		return result, nil
	}
	for _, b := range remove {
		if !o.DryRun {
			if err := r.store.Delete(ctx, backupObject(manifestDir, b.ID)); err != nil {
				return result, err
			}
		}
		result.Removed = append(result.Removed, b)
	}
	for range maxSweeps {
		garbage, running, err := r.findGarbage(ctx, o.DryRun, remove)
		switch {
		case err != nil:
			return result, err
		case running != "":
			result.Warnings = append(result.Warnings, fmt.Sprintf("no space was freed, because backup %s is running or was killed less than %d minutes ago; prune again later", running, lockLifetime/time.Minute))
			return result, nil
		case garbage != nil:
			err = r.deleteGarbage(ctx, garbage, o.DryRun, &result)
			return result, err
		}
	}
	result.Warnings = append(result.Warnings, "no space was freed, because other backups or prunes keep changing the repository; prune again later")
	return result, nil
}

// inventory holds the sizes of the packs and markers in a repository, by directory.
type inventory map[string]map[pack.ID]int64

func (r *Repository) takeInventory(ctx context.Context) (inventory, error) {
	v := inventory{}
	for _, dir := range []string{packDir, stateDir, indexDir, damagedDir} {
		var err error
		if v[dir], err = r.listPacks(ctx, dir); err != nil {
			return nil, err
		}
	}
	return v, nil
}

// isComplete reports whether a backup has no lost chunks, and all its objects exist and are not known to be damaged.
func (v inventory) isComplete(m *manifest) bool {
	complete := m.LostChunks == 0
	m.eachObject(func(dir string, p part) {
		_, damaged := v[damagedDir][p.Pack.ID]
		complete = complete && !damaged && v[dir][p.Pack.ID] == p.Size
	})
	return complete
}

// selectForRemoval returns the backups to remove, and sets result.Kept. The policy is also applied to the complete
// backups alone, so that damaged backups cannot displace them.
func (r *Repository) selectForRemoval(ctx context.Context, o PruneOptions, result *PruneResult) (remove []Backup, err error) {
	if err := o.Keep.check(); err != nil {
		return nil, err
	}
	objects, err := r.takeInventory(ctx)
	if err != nil {
		return nil, err
	}
	complete := map[string]bool{}
	backups, _, err := r.list(ctx, manifestDir, func(m *manifest) { complete[m.ID] = objects.isComplete(m) })
	if err != nil {
		return nil, err
	}
	named := map[string]bool{}
	for _, name := range o.Remove {
		if strings.TrimSpace(name) == "" {
			return nil, mail.Failf(mail.Invalid, "the name of a backup to remove is empty")
		}
		b, err := r.find(backups, name)
		if err != nil {
			return nil, err
		}
		named[b.ID] = true
	}
	keep, byCluster := map[string]bool{}, map[string][]Backup{}
	for i, b := range backups {
		if o.History != nil && b.Cluster == o.OwnCluster {
			backups[i].classify(o.History)
		}
		switch {
		case named[b.ID]:
		case o.Keep.IsZero() || b.Damage != "" || backups[i].Foreign || o.Cluster != "" && b.Cluster != o.Cluster:
			keep[b.ID] = true
		default:
			byCluster[b.Cluster] = append(byCluster[b.Cluster], backups[i])
		}
	}
	now := mail.At(time.Now())
	for _, cluster := range slices.Sorted(maps.Keys(byCluster)) {
		own := byCluster[cluster]
		if slices.ContainsFunc(own, func(b Backup) bool { return b.ownerUnknown }) {
			for _, b := range own {
				keep[b.ID] = true
			}
			result.Warnings = append(result.Warnings, fmt.Sprintf("the backups of cluster %s are kept, because its ownership marker (%s/%[1]s) is missing or corrupt; "+
				"prune them on that cluster's running server, or name the ones to delete", objstore.Printable(cluster, objstore.MaxNameLength), ownerDir))
			continue
		}
		o.Keep.apply(own, now, keep)
		own = slices.DeleteFunc(own, func(b Backup) bool { return !complete[b.ID] })
		o.Keep.apply(own, now, keep)
		r.keepNewestDecryptable(own, keep)
	}
	for _, b := range backups {
		if keep[b.ID] {
			result.Kept = append(result.Kept, b)
		} else {
			remove = append(remove, b)
		}
	}
	return remove, nil
}

// findGarbage returns the objects that no backup needs, or else the ID of a running backup. It returns neither if it
// should be called again.
//
// The order of the steps makes a lock unnecessary. A backup that has ended before the locks are listed has its
// manifest read. A backup that begins afterward writes packs that are not in the inventory, and reuses only those of
// the manifests that are read.
func (r *Repository) findGarbage(ctx context.Context, dryRun bool, removed []Backup) (garbage inventory, running string, err error) {
	if garbage, err = r.takeInventory(ctx); err != nil {
		return nil, "", err
	}
	ids, err := r.listIDs(ctx, manifestDir)
	if err != nil {
		return nil, "", err
	}
	checkpoints, err := r.listIDs(ctx, checkpointDir)
	if err != nil {
		return nil, "", err
	}
	for _, id := range ids {
		if dryRun && slices.ContainsFunc(removed, func(b Backup) bool { return b.ID == id }) {
			continue
		}
		m, err := r.readManifest(ctx, manifestDir, id)
		if err != nil || m == nil {
			return nil, "", err
		}
		if m.Damage != "" {
			return nil, "", mail.Failf(mail.Broken, `no space was freed, because it is unknown which packs backup %s needs: %s; put back a good copy of %s, or remove the backup with "bsmtpd backup prune %s"`,
				id, m.Damage, backupObject(manifestDir, id), id)
		}
		m.eachObject(func(dir string, p part) {
			delete(garbage[dir], p.Pack.ID)
			delete(garbage[damagedDir], p.Pack.ID)
		})
	}
	if running, err = r.runningBackup(ctx, ids, dryRun); err != nil || running != "" {
		return nil, running, err
	}
	if dryRun {
		return garbage, "", nil
	}
	if len(checkpoints) > 0 { // a backup may begin to use them until they are gone
		for _, id := range checkpoints {
			if err := r.store.Delete(ctx, backupObject(checkpointDir, id)); err != nil {
				return nil, "", err
			}
		}
		return nil, "", nil
	}
	if checkpoints, err = r.listIDs(ctx, checkpointDir); err != nil || len(checkpoints) > 0 {
		return nil, "", err
	}
	if current, err := r.listIDs(ctx, manifestDir); err != nil || !slices.Equal(current, ids) {
		return nil, "", err
	}
	return garbage, "", nil
}

// deleteGarbage deletes packs, and then their markers.
func (r *Repository) deleteGarbage(ctx context.Context, garbage inventory, dryRun bool, result *PruneResult) error {
	for _, dir := range []string{packDir, stateDir, indexDir, damagedDir} {
		for _, id := range slices.SortedFunc(maps.Keys(garbage[dir]), func(a, b pack.ID) int { return slices.Compare(a[:], b[:]) }) {
			if !dryRun {
				if err := r.store.Delete(ctx, packObject(dir, id)); err != nil {
					return err
				}
			}
			if dir != damagedDir {
				result.Objects++
				result.Bytes += garbage[dir][id]
			}
		}
	}
	if s, ok := r.store.(interface{ RemoveAbandoned(context.Context) error }); ok && !dryRun {
		return s.RemoveAbandoned(ctx)
	}
	return nil
}
