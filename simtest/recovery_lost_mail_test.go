package simtest

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host/objstore/remote"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// An object store is lost while a move keeps an account's mail from changing. Random runs rarely reach these states.
func TestRemovalOfLostMailDuringAMove(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	for name, inject := range map[string]func(*recoveryRun){
		"the source has forgotten the move": (*recoveryRun).loseCopyOfForgottenMove,
		"the source is down":                (*recoveryRun).loseCopyWhileSourceIsDown,
		"the source is gone":                (*recoveryRun).loseCopyAndSource,
		"the forwarding is ending":          (*recoveryRun).loseMailToForward,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runRecovery(t, 1, inject) })
		})
	}
}

const removeLostCommand = "objects repair --remove-lost"

// loseStore deletes a side's objects, and excuses the loss of its resident's mail that the last backup lacks. Unlike
// strike, it works while the other side is down.
func (r *recoveryRun) loseStore(s *side) {
	r.loseObjects(s, func() {}, 1)
	backups := r.listBackups(s)
	inBackup := r.mailInBackup(s, backups[len(backups)-1].ID)
	for m := range s.cluster.messages() {
		if _, found := inBackup[m.Body]; !found && m.Queue.Login() == mail.Login(s.resident) {
			r.destroyed[numberFromSender(string(m.From))] = true
		}
	}
}

// stageAccount runs the move until the destination has verified its copy, and holds that reply until release is called.
func (r *recoveryRun) stageAccount() (release func()) {
	i := slices.IndexFunc(recoveryPhases, func(p phase) bool { return p.name == "move: verify 1" })
	reached, release := r.reach(recoveryPhases[i], r.source, true, func() {})
	if !reached {
		r.source.Fatalf("the account has not arrived at the destination")
	}
	return release
}

// The copy does not keep the lost mail of other accounts from being removed.
func (r *recoveryRun) loseCopyOfForgottenMove() {
	d := r.destination
	r.strike(recoveryFault{destroys: true, inject: (*recoveryRun).putBackImage}, r.source, r.stageAccount())
	time.Sleep(time.Minute) // the destination uploads the mail
	r.loseStore(d)
	if _, err := r.run(d, removeLostCommand); mail.CodeOf(err) != mail.CodeAccountMoving {
		d.Fatalf("the repair returns %v, want an error about the moving account", err)
	}
	if n := d.QueueLen("mailbox/" + d.resident); n != 1 {
		d.Fatalf("the other account has %d messages, want only the one that a backup has", n)
	}
}

// The advice keeps the intact copy at the source from being replaced by the damaged one.
func (r *recoveryRun) loseCopyWhileSourceIsDown() {
	d := r.destination
	r.powerOff(r.source, r.stageAccount())
	time.Sleep(time.Minute) // the destination uploads the mail
	r.loseStore(d)
	_, err := r.run(d, removeLostCommand)
	if err == nil {
		d.Fatalf("the repair does not report the moving account")
	}
	cancel := advicePattern.FindStringSubmatch(err.Error())[1]
	_, err = r.run(d, cancel)
	d.must(cancel, err)
	r.source.Start()
}

// Without the source, the account is opened here, and its backup supplies the lost mail.
func (r *recoveryRun) loseCopyAndSource() {
	d := r.destination
	release := r.stageAccount()
	backupID, err := r.run(r.source, "backup create") // has all mail, because the account is closed
	d.must("back up the source", err)
	want := r.source.QueueLen("mailbox/" + movedLogin)
	r.powerOff(r.source, release)
	time.Sleep(time.Minute) // the destination uploads the mail
	r.loseStore(d)
	for _, command := range []string{"account move jansen --end-forwarding --force", removeLostCommand} {
		_, err := r.run(d, command)
		d.must(command, err)
	}
	r.restoreFromSource(backupID)
	if n := d.QueueLen("mailbox/" + movedLogin); n != want {
		d.Fatalf("the restored mailbox has %d messages, want %d", n, want)
	}
	d.mustCallAPI("queue release", func(ctx context.Context, c *client.Client) error { // restored queue mail is on hold
		_, err := c.Act(ctx, wire.Action{Action: "release", Filter: &wire.Filter{Account: movedLogin}}, nil)
		return err
	})
	r.source.Start()
}

// restoreFromSource runs "backup restore --repo" for the moved account at the destination.
func (r *recoveryRun) restoreFromSource(backupID string) {
	_, repo := r.openRepo(r.source, newDisk())
	request := wire.RestoreAccount{Backup: backupID, Login: movedLogin,
		ClientRepo: repo.Store.String()}
	r.destination.mustCallAPI("backup restore", func(ctx context.Context, c *client.Client) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return c.RestoreAccount(ctx, request, func(e wire.BackupEvent) error {
			if e.Job != "" {
				go remote.Serve(ctx, repo.Store, func(ctx context.Context, data []byte) (io.ReadCloser, error) {
					return c.ExchangeBackupStore(ctx, e.Job, data)
				})
			}
			return nil
		})
	})
}

// A lost message that awaits forwarding can be removed, so that the forwarding ends.
func (r *recoveryRun) loseMailToForward() {
	s := r.source
	r.beginMove(nil)
	time.Sleep(20 * time.Second)
	r.destination.Crash()
	m := r.send(s, movedMailbox)
	time.Sleep(time.Minute) // the source uploads the mail
	r.destroyed[m.Number] = true
	r.loseStore(s)
	r.kill(s, func() {}) // empties the cache
	r.destination.Start()
	r.run(s, "account move jansen --end-forwarding")
	time.Sleep(time.Minute)
	if phase := s.outgoing().Phase; phase != move.Ending {
		s.Fatalf("the move is in phase %s, want ending", phase)
	}
	_, err := r.run(s, removeLostCommand)
	s.must(removeLostCommand, err)
}
