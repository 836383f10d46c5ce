package repository

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// Latest is the name of the newest backup.
const Latest = "latest"

// minNameLength is the length of the shortest abbreviation of an ID. A shorter name is more likely a number of backups
// or days, and must not select a backup to delete.
const minNameLength = 4

// Limits of the list of clusters in an error.
const maxChoices, maxOriginBytes = 10, 300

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
	if err == nil && dir == manifestDir {
		err = r.markForeign(ctx, backups)
	}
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
		return Backup{}, mail.Failf(mail.Invalid, `%q is too short for a backup ID; specify at least %d characters of an ID from "bsmtpd backup list"`, name, minNameLength)
	}
	var found []Backup
	for _, b := range backups {
		if id := strings.ToLower(b.ID); strings.HasPrefix(id, want) || strings.HasPrefix(id[len(idTimeLayout)+1:], want) {
			found = append(found, b)
		}
	}
	switch len(found) {
	case 0:
		return Backup{}, mail.Failf(mail.NotFound, `repository %s has no backup %q; see "bsmtpd backup list"`, r.name, name)
	case 1:
		return found[0], nil
	}
	return Backup{}, mail.Failf(mail.Invalid, "%q matches %d backups, such as %s and %s; specify the whole ID", name, len(found), found[0].ID, found[1].ID)
}

// latest returns the newest backup. It fails if several clusters, or several copies of one, have backups.
func (r *Repository) latest(backups []Backup) (Backup, error) {
	if len(backups) == 0 {
		return Backup{}, mail.Failf(mail.NotFound, `repository %s has no backups; create one with "bsmtpd backup create"`, r.name)
	}
	type series struct {
		cluster string
		foreign bool
	}
	var newest []Backup
	counts := map[series]int{}
	for _, b := range slices.Backward(backups) {
		if s := (series{b.Cluster, b.Foreign}); b.Damage == "" {
			if counts[s]++; counts[s] == 1 {
				newest = append(newest, b)
			}
		}
	}
	if len(newest) == 0 || len(newest) == 1 && !newest[0].Foreign {
		return backups[len(backups)-1], nil
	}
	var list strings.Builder
	for _, b := range newest[:min(len(newest), maxChoices)] {
		fmt.Fprintf(&list, "\n  %s  %s; %s of mail; newest of %d", b.ID, b.origin(), mail.Size(b.BodyBytes), counts[series{b.Cluster, b.Foreign}])
	}
	origin := "several clusters"
	if !slices.ContainsFunc(newest, func(b Backup) bool { return b.Cluster != newest[0].Cluster }) {
		origin = "a cluster that has run on several servers"
	}
	return Backup{}, mail.Failf(mail.Invalid, `repository %s has backups of %s, so name the backup by its ID; see "bsmtpd backup list":%s`, r.name, origin, list.String())
}

// origin describes the server that has written a backup.
func (b Backup) origin() string {
	text := "cluster " + b.Cluster
	if b.Foreign {
		text = "another server with the ID of " + text
	}
	if b.RestoredFrom != "" {
		text += " (restored from " + b.RestoredFrom + ")"
	}
	if text += ", node " + b.Node; b.Host != "" {
		text += " on " + b.Host
	}
	return objstore.Printable(text, maxOriginBytes)
}
