package repository

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// VerifyOptions configures Repository.Verify.
type VerifyOptions struct {
	Backups  []string       // names as for Find; empty means all
	Progress func(Progress) // may be nil
}

// VerifyResult is the result of Repository.Verify.
type VerifyResult struct {
	Backups  []BackupReport `json:"backups"`
	Packs    int            `json:"packs"` // checked, including those of states and indexes
	Bytes    int64          `json:"bytes"` // their size
	Problems []Problem      `json:"problems,omitempty"`
	Warnings []string       `json:"warnings,omitempty"`
}

// OK reports whether all objects are intact and all backups can be restored in full.
func (v VerifyResult) OK() bool {
	return len(v.Problems) == 0 && !slices.ContainsFunc(v.Backups, func(b BackupReport) bool { return !b.OK() })
}

// Problem is a missing or damaged object.
type Problem struct {
	Object string `json:"object"`
	Reason string `json:"reason"`
}

// BackupReport says what a restore of one backup would lack.
type BackupReport struct {
	Backup
	Error string `json:"error,omitempty"` // why the backup cannot be restored at all
	Loss
}

// OK reports whether the backup can be restored in full.
func (b BackupReport) OK() bool { return b.Error == "" && b.LostBodies == 0 }

// Verify reads all data of the backups, and reports the damage in its result. It reads an intact pack of bodies only
// once. Without a backup's key it checks only the checksums, and reports that the key is missing.
//
// Verify marks damaged packs in the repository, so that the next backup writes their chunks again, and so that
// retention does not count their backups as complete.
func (r *Repository) Verify(ctx context.Context, o VerifyOptions) (VerifyResult, error) {
	v := verification{repo: r, checked: map[pack.ID]error{}, progress: progressMeter{report: o.Progress}}
	v.result.Backups = []BackupReport{}
	ids, total, err := r.selectBackups(ctx, o.Backups)
	if err == nil {
		v.marked, err = r.listPacks(ctx, damagedDir)
	}
	if err != nil {
		return VerifyResult{}, err
	}
	if r.configLost {
		v.result.Problems = append(v.result.Problems, Problem{configName, "missing or damaged; the next backup writes it again"})
	}
	v.progress.begin(phaseVerify, total)
	for _, id := range ids {
		if err := v.verifyBackup(ctx, id); err != nil {
			return VerifyResult{}, err
		}
	}
	return v.result, nil
}

// selectBackups returns the IDs of the named backups, or of all, and the total size of their packs.
func (r *Repository) selectBackups(ctx context.Context, names []string) (ids []string, total int64, err error) {
	backups, err := r.List(ctx)
	if err != nil {
		return nil, 0, err
	}
	if len(backups) == 0 { // an empty repository must not pass
		names = append(names, Latest)
	}
	selected := map[string]bool{}
	for _, name := range names {
		b, err := r.find(backups, name)
		if err != nil {
			return nil, 0, err
		}
		selected[b.ID] = true
	}
	counted := map[pack.ID]bool{}
	for _, b := range backups {
		if len(names) > 0 && !selected[b.ID] {
			continue
		}
		m, err := r.readManifest(ctx, manifestDir, b.ID)
		if err != nil {
			return nil, 0, err
		}
		if m == nil {
			continue
		}
		ids = append(ids, b.ID)
		m.eachObject(func(_ string, p part) {
			if !counted[p.Pack.ID] {
				counted[p.Pack.ID], total = true, total+p.Size
			}
		})
	}
	return ids, total, nil
}

// verification is the state of one call of Repository.Verify.
type verification struct {
	repo       *Repository
	result     VerifyResult
	progress   progressMeter
	checked    map[pack.ID]error // the damage of each pack; nil if it is intact
	marked     map[pack.ID]int64 // the markers that existed at the start
	cannotMark bool
}

func (v *verification) verifyBackup(ctx context.Context, id string) error {
	m, err := v.repo.readManifest(ctx, manifestDir, id)
	if err != nil || m == nil {
		return err
	}
	report := BackupReport{Backup: m.Backup, Error: m.Damage}
	if m.Damage != "" {
		v.result.Problems = append(v.result.Problems, Problem{backupObject(manifestDir, id), m.Damage})
		v.result.Backups = append(v.result.Backups, report)
		return nil
	}
	reader, failure := v.repo.newReader(m)
	var problems []Problem
	m.eachObject(func(dir string, p part) {
		if _, done := v.checked[p.Pack.ID]; done || err != nil {
			return
		}
		if err = v.checkPack(ctx, dir, p, reader); err == nil && v.checked[p.Pack.ID] != nil {
			problems = append(problems, Problem{packObject(dir, p.Pack.ID), describeDamage(v.checked[p.Pack.ID])})
		}
	})
	if err != nil {
		return err
	}
	if failure == nil {
		report.Loss, failure = v.findLoss(ctx, reader)
	}
	if failure != nil {
		if !isDamage(failure) && mail.KindOf(failure) != mail.Denied {
			return failure
		}
		report.Error = failure.Error()
	}
	if len(problems) > 0 || !report.OK() {
		if current, err := v.repo.readManifest(ctx, manifestDir, id); err != nil || current == nil { // pruned meanwhile
			maps.DeleteFunc(v.checked, func(id pack.ID, _ error) bool {
				return slices.ContainsFunc(problems, func(p Problem) bool { return path.Base(p.Object) == id.String() })
			})
			return err
		}
	}
	v.result.Problems, v.result.Backups = append(v.result.Problems, problems...), append(v.result.Backups, report)
	return nil
}

// checkPack reads a pack and records its damage. reader is nil if the key is missing.
func (v *verification) checkPack(ctx context.Context, dir string, p part, reader *Reader) (err error) {
	var damage error
	if reader == nil {
		_, damage = v.repo.readPack(ctx, dir, p)
	} else {
		var loaded loadedPack
		if loaded, damage = v.repo.loadPack(ctx, dir, p, reader.key); damage == nil {
			damage = loaded.ReadMany(ctx, loaded.entries, func(_ int, _ []byte, err error) error { return err })
		}
	}
	if damage != nil && !isDamage(damage) {
		return damage
	}
	v.checked[p.Pack.ID] = damage
	v.result.Packs++
	v.result.Bytes += p.Size
	v.progress.add(int(p.Size))

	_, marked := v.marked[p.Pack.ID]
	switch marker := packObject(damagedDir, p.Pack.ID); {
	case v.cannotMark:
	case damage == nil && marked && reader != nil: // replaced with a good copy
		_ = v.repo.store.Delete(ctx, marker) // a leftover marker costs only a second copy of the chunks
	case damage != nil && !marked && !errors.Is(damage, objstore.ErrNotFound):
		if err := v.repo.store.Put(ctx, marker, nil); err != nil {
			v.cannotMark = true
			v.result.Warnings = append(v.result.Warnings, fmt.Sprintf("the damaged packs could not be marked, so the next backup would use them again; verify again with write access: %v", err))
		}
	}
	return nil
}

// findLoss checks the state and the index of a backup, and reads those of its chunks that are in damaged packs.
func (v *verification) findLoss(ctx context.Context, b *Reader) (Loss, error) {
	var lost lostBodies
	var suspects []entry
	flush := func() error {
		readable := make([]bool, len(suspects))
		err := b.readChunks(ctx, suspects, func(i int, _ []byte, damage error) error {
			readable[i] = damage == nil
			return nil
		})
		for i, e := range suspects {
			if !readable[i] {
				lost.add(e.Body)
			}
		}
		suspects = suspects[:0]
		return err
	}
	err := b.eachChunk(ctx, func(e entry) error {
		if !b.isExcused(e) && (e.pack == nil || v.checked[e.pack.Pack.ID] != nil) {
			suspects = append(suspects, e)
		}
		if len(suspects) < batchChunks {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	if err != nil {
		return Loss{}, err
	}
	if lost.count == 0 {
		return Loss{}, b.Records(ctx, func(_, _ []byte) error { return nil })
	}
	return b.describeLoss(ctx, &lost)
}
