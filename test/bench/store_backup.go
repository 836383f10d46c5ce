package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"bsmtpd/api/wire"
)

// createBackup backs up the leader to a repository. It returns the repository's growth in bytes, and the duration.
func (s *mailStore) createBackup(ctx context.Context, repo string) (int64, time.Duration, error) {
	before, _ := diskUsage(repo)
	start := time.Now()
	_, err := runCommand(ctx, s.b.binary, "backup", "create", "--repo", repo, "--data", s.leader.dataDir())
	elapsed := time.Since(start)
	after, _ := diskUsage(repo)
	return after - before, elapsed, err
}

// createFirstBackup creates the repository s.repo with one backup. It returns what createBackup does.
func (s *mailStore) createFirstBackup(ctx context.Context) (int64, time.Duration, error) {
	repo, err := s.b.newDir("repo")
	if err := errors.Join(err, s.removeFollower(ctx)); err != nil {
		return 0, 0, err
	}
	bytes, elapsed, err := s.createBackup(ctx, repo)
	if err == nil {
		s.repo = repo
	}
	return bytes, elapsed, err
}

// backUpStore compares a backup after 1 % of new mail with the first backup.
func backUpStore(ctx context.Context, s *mailStore) error {
	size := s.mail.storedBytes
	firstBytes, firstTime, err := s.createFirstBackup(ctx)
	if err != nil {
		return err
	}
	if _, err := s.mail.start(ctx, mailLoad{storeEvery: 1, untilBytes: size + size/100})(); err != nil {
		return err
	}
	secondBytes, secondTime, err := s.createBackup(ctx, s.repo)
	if err != nil {
		return err
	}
	s.report("size of the second backup", "% of the first", 100*float64(secondBytes)/float64(firstBytes), target{AtMost: 3},
		"%s MB and %s MB, for %s MB and %s MB of new mail", formatMB(firstBytes), formatMB(secondBytes), formatMB(size), formatMB(s.mail.storedBytes-size))
	s.report("duration of the second backup", "% of the first", 100*secondTime.Seconds()/firstTime.Seconds(), target{AtMost: 10},
		"%s s and %s s", formatNumber(firstTime.Seconds()), formatNumber(secondTime.Seconds()))
	_, err = runCommand(ctx, s.b.binary, "backup", "verify", "latest", "--repo", s.repo, "--config", s.leader.configPath())
	return err
}

// restoreAccount deletes the mail of largeAccount, and measures how much is read from the repository to restore it.
func restoreAccount(ctx context.Context, s *mailStore) error {
	if s.repo == "" {
		if _, _, err := s.createFirstBackup(ctx); err != nil {
			return err
		}
	}
	s.leader.stop()
	state, err := stateBytes(s.leader.dataDir())
	if err := errors.Join(err, s.startLeader(ctx), s.emptyLargeAccount(ctx)); err != nil {
		return err
	}
	// The command reads the repository for the server. A shell's counters include those of its finished children.
	start := time.Now()
	output, err := runCommand(ctx, "sh", "-c", `"$@" && cat /proc/$$/io`, "sh",
		s.b.binary, "backup", "restore", "latest", "--repo", s.repo, "--data", s.leader.dataDir(), "--account", largeAccount)
	if err != nil {
		return err
	}
	elapsed := time.Since(start)
	read, err := parseIOCounter(output, "rchar")
	if err := errors.Join(err, s.mail.check(ctx, s.leader)); err != nil {
		return err
	}
	s.report("read to restore one account", "MB", float64(read)/1e6, target{AtMost: float64(3*s.mail.largeBytes+state) / 1e6},
		"the account is %s MB; the state without bodies is %s MB; %s s", formatMB(s.mail.largeBytes), formatMB(state), formatNumber(elapsed.Seconds()))
	return nil
}

const (
	inboxID          = 1
	maxUIDsPerAction = 500
)

// emptyLargeAccount permanently deletes the mail of largeAccount.
func (s *mailStore) emptyLargeAccount(ctx context.Context) error {
	var uids []int64
	for m, err := range s.leader.api.FolderIndex(ctx, largeAccount, inboxID) {
		if err != nil {
			return err
		}
		uids = append(uids, int64(m.UID))
	}
	for batch := range slices.Chunk(uids, maxUIDsPerAction) {
		if _, err := s.leader.api.ActOnMail(ctx, largeAccount, inboxID, wire.MailAction{Action: "delete", UIDs: batch}); err != nil {
			return err
		}
	}
	box, err := s.leader.api.Mailbox(ctx, largeAccount)
	if err == nil && box.MailboxBytes > 0 {
		err = fmt.Errorf("the mailbox still holds %d bytes after its mail was deleted", box.MailboxBytes)
	}
	return err
}

const maxBackupDuration = 15 * time.Second

// acceptDuringBackup compares the maximum acceptance rate during a first backup with that before and after it.
func acceptDuringBackup(ctx context.Context, s *mailStore) error {
	repo, err := s.b.newDir("repo")
	if err := errors.Join(err, s.removeFollower(ctx)); err != nil {
		return err
	}
	defer os.RemoveAll(repo)
	_, before, err := s.sendAtFullRate(ctx, time.After(s.rateDuration()))
	if err != nil {
		return err
	}
	// A backup of a large store is canceled, to limit the duration and the disk space.
	backupCtx, cancel := context.WithTimeout(ctx, maxBackupDuration)
	defer cancel()
	ended, result := make(chan time.Time, 1), make(chan error, 1)
	var written int64
	var elapsed time.Duration
	go func() {
		var err error
		if written, elapsed, err = s.createBackup(backupCtx, repo); backupCtx.Err() != nil {
			err = nil
		}
		ended <- time.Now()
		result <- err
	}()
	_, during, err := s.sendAtFullRate(ctx, ended)
	if err := errors.Join(err, <-result); err != nil {
		return err
	}
	if written < s.size/1000 {
		return fmt.Errorf("the backup wrote only %d bytes in %s", written, elapsed)
	}
	_, after, err := s.sendAtFullRate(ctx, time.After(s.rateDuration()))
	if err != nil {
		return err
	}
	s.report("acceptance rate during a backup", "% of normal", 100*during/((before+after)/2), target{AtLeast: 70},
		"%s messages/s before, %s during, %s after; the backup wrote %s MB in %s s",
		formatNumber(before), formatNumber(during), formatNumber(after), formatMB(written), formatNumber(elapsed.Seconds()))
	return nil
}
