package servercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/backup"
)

func backupPrune(a *cli.App) *cobra.Command {
	var f repoFlags
	var r wire.PruneBackups
	var yes, force bool
	c := &cobra.Command{
		Use:   "prune [BACKUP...]",
		Short: "Delete old backups and free their space",
		Long: `Delete the named backups, and those that no --keep flag selects. Then delete the data that
no remaining backup needs. With neither names nor flags, the setting backup.keep applies,
as after a scheduled backup. Days, weeks and months are in UTC, and those without a backup
do not count.

The policy applies only to the backups of one cluster: by default, the one to which the
server or the data directory belongs. It keeps those that another copy of that cluster has
made. Pruning needs no key, and is safe to interrupt.`,
		Example: `  bsmtpd backup prune --dry-run
  bsmtpd backup prune --repo /mnt/backup/bsmtpd --keep-daily 7 --keep-monthly 12
  bsmtpd backup prune 20261123T020000Z-1a2b3c4d`,
		RunE: backupRunE(a, "interrupted; the remaining backups are intact, and the next prune frees the space", func(c *cobra.Command, args []string) error {
			r.Remove = args
			if err := checkPruneFlags(c, r, f.repo != ""); err != nil {
				return err
			}
			repo, err := f.open(c.Context(), a, false)
			if err != nil {
				return err
			}
			if repo != nil && len(args) == 0 && r.Keep == (wire.BackupRetention{}) {
				r.Keep = repo.conf.Backup.Keep.Wire()
			}
			if err := checkMayPrune(c.Context(), a, repo, r, force); err != nil {
				return err
			}
			if !yes && !r.DryRun && output.IsTerminal(a.In) {
				if err := confirmPrune(c.Context(), a, repo, r); err != nil {
					return err
				}
			}
			result, err := pruneBackups(c.Context(), a, repo, r)
			if err != nil {
				return err
			}
			return printBackupsPruned(a, result)
		}),
	}
	f.addTo(c, a)
	flags := c.Flags()
	flags.IntVar(&r.Keep.Last, "keep-last", 0, "keep this many of the newest backups")
	flags.IntVar(&r.Keep.Daily, "keep-daily", 0, "keep the last backup of this many days")
	flags.IntVar(&r.Keep.Weekly, "keep-weekly", 0, "keep the last backup of this many weeks")
	flags.IntVar(&r.Keep.Monthly, "keep-monthly", 0, "keep the last backup of this many months")
	flags.StringVar(&r.Cluster, "cluster", "", "apply the policy to the backups of this cluster (an ID from \"bsmtpd backup list\")")
	flags.BoolVar(&r.DryRun, "dry-run", false, "show what would be deleted")
	flags.BoolVar(&force, "force", false, "prune even if the local server cannot confirm that it owns the backups")
	flags.BoolVarP(&yes, "yes", "y", false, cli.YesHelp)
	return c
}

func checkPruneFlags(c *cobra.Command, r wire.PruneBackups, otherRepo bool) error {
	hasFlag := slices.ContainsFunc([]string{"keep-last", "keep-daily", "keep-weekly", "keep-monthly"}, c.Flags().Changed)
	hasPolicy := r.Keep != wire.BackupRetention{}
	switch {
	case min(r.Keep.Last, r.Keep.Daily, r.Keep.Weekly, r.Keep.Monthly) < 0:
		return cli.Usagef("the value of a --keep flag must not be negative")
	case hasFlag && !hasPolicy:
		return cli.Usagef("the --keep flags would keep no backup; use 1 or more, or name the backups to delete")
	case otherRepo && !hasPolicy && len(r.Remove) == 0:
		return cli.Usagef("backup.keep does not apply to --repo; name the backups to delete, or use a flag such as --keep-daily 7")
	}
	return rejectEmpty(c, nil, "cluster")
}

// checkMayPrune returns an error if this process is to prune for a local server that is a copy, or, unless force is
// set, for a server that may be the copy of a running server.
func checkMayPrune(ctx context.Context, a *cli.App, repo *localRepo, r wire.PruneBackups, force bool) error {
	if repo == nil || repo.Cluster == "" {
		return nil
	}
	job, serverErr := newServerJob(a, repo.Store) // writable, for the server's challenge
	if serverErr == nil {
		plan := r
		plan.BackupSource = job.source()
		plan.DryRun = true
		_, serverErr = job.run(ctx, func(ctx context.Context, on eventFunc) error { return job.client.PruneBackups(ctx, plan, on) })
	}
	if serverErr == nil || mail.KindOf(serverErr) == mail.Conflict {
		return serverErr
	}
	if err := node.CheckOwner(a.Host, repo.dataDir); err != nil {
		return err
	}
	if force || r.DryRun || repo.readOnly {
		return nil
	}
	isInUse, err := repo.MayHaveRunningOwner(ctx)
	if err != nil || !isInUse {
		return err
	}
	if kind := mail.KindOf(serverErr); kind == mail.NotFound || kind == mail.Invalid { // a mistake in the request
		return serverErr
	}
	return fmt.Errorf("%w\nthe server has not confirmed that it owns these backups; if it is the production server, add --force", serverErr)
}

func confirmPrune(ctx context.Context, a *cli.App, repo *localRepo, r wire.PruneBackups) error {
	r.DryRun = true
	plan, err := pruneBackups(ctx, a, repo, r)
	if err != nil || len(plan.Removed) == 0 {
		return err
	}
	return a.ConfirmDestruction(false, "%s in %s, and keeps %d", output.Plural(len(plan.Removed), "backup"), output.Sanitize(plan.Repo), len(plan.Kept))
}

// pruneBackups prunes repo, or the server's repository if it is nil.
func pruneBackups(ctx context.Context, a *cli.App, repo *localRepo, r wire.PruneBackups) (wire.BackupsPruned, error) {
	if repo != nil {
		if repo.readOnly && !r.DryRun {
			return wire.BackupsPruned{}, backup.ErrTestCopy
		}
		if err := node.UnlockRepo(a.Host, repo.conf.Node, &repo.Repo); err != nil && !r.DryRun {
			a.Warn("the policy cannot prefer the backups that you can decrypt: " + err.Error())
		}
		if !r.DryRun {
			defer repo.notifyServer(ctx, a)
		}
		return repo.Prune(ctx, r)
	}
	job, err := newServerJob(a, nil)
	if err != nil {
		return wire.BackupsPruned{}, err
	}
	last, err := job.run(ctx, func(ctx context.Context, on eventFunc) error { return job.client.PruneBackups(ctx, r, on) })
	if last.Pruned == nil {
		return wire.BackupsPruned{}, errOrNoResult(suggestOffline(err))
	}
	return *last.Pruned, nil
}

func printBackupsPruned(a *cli.App, r wire.BackupsPruned) error {
	defer a.Warn(r.Warnings...)
	if a.JSON() {
		return a.PrintJSON(r)
	}
	deleted, summary := "deleted", "deleted %s, kept %d, and freed %s\n"
	if r.DryRun {
		deleted, summary = "delete", "would delete %s, keep %d, and free %s\n"
	}
	t := a.Table("BACKUP", "TIME", "ACTION")
	for _, b := range r.Removed {
		t.Row(b.ID, output.Timestamp(b.At), deleted)
	}
	if err := t.Flush(); err != nil || a.CSV() {
		return err
	}
	_, err := fmt.Fprintf(a.Out, summary, output.Plural(len(r.Removed), "backup"), len(r.Kept), output.Size(r.FreedBytes))
	return err
}
