package repository

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Latest is the name of the newest backup.
const Latest = "latest"

// minNameLength is the length of the shortest abbreviation of an ID. A shorter name is more likely a number of backups
// or days, and must not select a backup to delete.
const minNameLength = 4

// List returns all backups, oldest first.
func (r *Repository) List(ctx context.Context) ([]Backup, error) {
	backups, _, err := r.list(ctx, manifestDir, func(*manifest) {})
	return backups, err
}

// list returns the backups or checkpoints in dir, oldest first, and their highest sequence number. It also passes
// each manifest to visit.
func (r *Repository) list(ctx context.Context, dir string, visit func(*manifest)) (backups []Backup, highest uint64, err error) {
	backups = []Backup{}
	sequence := map[string]uint64{}
	err = r.eachManifest(ctx, dir, func(m *manifest) error {
		visit(m)
		highest = max(highest, m.Sequence)
		if sequence[m.ID] = m.Sequence; m.Damage != "" {
			sequence[m.ID] = highest + 1 // after the backups that began before it
		}
		backups = append(backups, m.Backup)
		return nil
	})
	slices.SortStableFunc(backups, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(sequence[a.ID], sequence[b.ID]), cmp.Compare(a.Time, b.Time))
	})
	return backups, highest, err
}

// Find returns the backup with the given name: an ID, the unique start of an ID or of its random suffix, a date with
// one backup, or Latest. An empty name means Latest.
func (r *Repository) Find(ctx context.Context, name string) (Backup, error) {
	backups, err := r.List(ctx)
	if err != nil {
		return Backup{}, err
	}
	return r.find(backups, name)
}

func (r *Repository) find(backups []Backup, name string) (Backup, error) {
	want := strings.ToLower(strings.TrimSpace(name))
	if want == "" || want == Latest {
		return r.latest(backups)
	}
	if day, err := time.Parse(time.DateOnly, want); err == nil {
		want = day.Format("20060102t")
	}
	if len(want) < minNameLength {
		return Backup{}, errorf(mail.Invalid, `%q is too short for a backup ID; specify at least %d characters of an ID from "bsmtpd backup list"`, name, minNameLength)
	}
	var found []Backup
	for _, b := range backups {
		if id := strings.ToLower(b.ID); strings.HasPrefix(id, want) || strings.HasPrefix(id[len(idTimeLayout)+1:], want) {
			found = append(found, b)
		}
	}
	switch len(found) {
	case 0:
		return Backup{}, errorf(mail.NotFound, `repository %s has no backup %q; see "bsmtpd backup list"`, r.name, name)
	case 1:
		return found[0], nil
	}
	return Backup{}, errorf(mail.Invalid, "%q matches %d backups, such as %s and %s; specify the whole ID", name, len(found), found[0].ID, found[1].ID)
}

// latest returns the newest backup. A restored cluster may continue the backups of its predecessor, but if two
// clusters take turns, it is not known which one is meant.
func (r *Repository) latest(backups []Backup) (Backup, error) {
	if len(backups) == 0 {
		return Backup{}, errorf(mail.NotFound, `repository %s has no backups; create one with "bsmtpd backup create"`, r.name)
	}
	newest := backups[len(backups)-1]
	if newest.Damage != "" {
		return newest, nil
	}
	first := slices.IndexFunc(backups, func(b Backup) bool { return b.Cluster == newest.Cluster })
	for _, b := range slices.Backward(backups[first:]) {
		if b.Damage == "" && b.Cluster != newest.Cluster {
			return Backup{}, errorf(mail.Invalid, "several clusters write to repository %s, so specify a backup by its ID: the newest is %s for cluster %s, and %s for cluster %s",
				r.name, newest.ID, newest.Cluster, b.ID, b.Cluster)
		}
	}
	return newest, nil
}
