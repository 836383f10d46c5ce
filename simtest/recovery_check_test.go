package simtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/textproto"
	"path"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/internal/kv"
	"bsmtpd/node/backup"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// storedMail holds the numbers of the intact messages in a restored backup, by body.
type storedMail map[spool.BodyID]int

// existingMail returns the numbers of the messages that have been delivered, or that a server has a record of while
// their body is on its disk, in its object store or in one of its backups.
//
// An account's mail does not count in a cluster that must never serve it: at the destination before the account is
// opened there, and in the source's copy afterward.
func (r *recoveryRun) existingMail() map[int]bool {
	synctest.Wait()
	existing, hasMoved := r.deliveredMail(), r.destination.serves()
	lacking := map[*side][]spool.Message{}
	for _, s := range r.sides() {
		o := s.outgoing()
		for m := range s.cluster.messages() {
			isCopy := s == r.destination && !hasMoved || hasMoved && o.IsActive() && o.Phase != move.Copying && m.ID <= o.Boundary
			switch {
			case isCopy && m.Queue.Login() == movedLogin:
			case s.hasBody(m.Body):
				existing[numberFromSender(string(m.From))] = true
			default:
				lacking[s] = append(lacking[s], m)
			}
		}
	}
	for _, s := range r.sides() { // after the loop above, because reading backups lets the servers continue
		if len(lacking[s]) == 0 {
			continue
		}
		for _, b := range r.listBackups(s) {
			stored := r.mailInBackup(s, b.ID)
			for _, m := range lacking[s] {
				if n := numberFromSender(string(m.From)); stored[m.Body] == n {
					existing[n] = true
				}
			}
		}
	}
	return existing
}

// noteDestroyed records that the messages that no longer exist were destroyed by a fault.
func (r *recoveryRun) noteDestroyed(before map[int]bool) {
	after := r.existingMail()
	for _, n := range slices.Sorted(maps.Keys(before)) {
		if !after[n] {
			r.source.Logf("the last copy of message %d is destroyed", n)
			r.destroyed[n] = true
		}
	}
}

// noteRestored records that the moving account's mailbox in a backup must become readable again.
func (r *recoveryRun) noteRestored(s *side, backupID string) {
	for _, n := range r.mailInBackup(s, backupID) {
		if m := r.source.checker.message(n); m != nil && m.To[0] == movedMailbox {
			delete(r.destroyed, n)
		}
	}
}

// isMoveForgotten reports whether the destination takes part in a move that the source does not pursue.
// Neither cluster can notice a source that was restored from before a move whose forwarding has ended.
func (r *recoveryRun) isMoveForgotten() bool {
	var err error
	moves := slices.Collect(move.Reader{R: r.destination.cluster.Instance().Cluster().Directory().R}.AllIncoming(movedLogin, &err))
	r.source.must("read the moves", err)
	o := r.source.outgoing()
	hasEnded := slices.ContainsFunc(moves, func(in move.Incoming) bool { return in.Phase == move.Opened && !in.AcceptsMail() })
	return r.source.serves() && r.destination.serves() && (o != nil || !hasEnded) || slices.ContainsFunc(moves, func(in move.Incoming) bool {
		return in.Heard != 0 && (in.Phase == move.Staging || in.AcceptsMail()) && (!o.IsActive() || o.ID != in.ID)
	})
}

// excuseClones notes the mail that a clone has destroyed as the owner of a store: it may delete the objects that it knew
// of, once it no longer needs them.
func (r *recoveryRun) excuseClones() {
	if !r.bucket.takeCloneDeletion() {
		return
	}
	recorded := map[int]bool{}
	for _, s := range r.sides() {
		for m := range s.cluster.messages() {
			if !s.hasBody(m.Body) {
				recorded[numberFromSender(string(m.From))] = true
			}
		}
	}
	r.noteDestroyed(recorded)
}

// hasBody reports whether the store has every object that holds a part of a body.
func (s *side) hasBody(id spool.BodyID) bool {
	var err error
	bodies := s.cluster.spoolState().Bodies()
	chunks := slices.Collect(bodies.RemoteChunksOf(id, &err))
	s.must("read the remote chunks", err)
	return !slices.ContainsFunc(chunks, func(c body.RemoteChunk) bool {
		p, err := bodies.Pack(c.Pack)
		s.must("read a pack", err)
		_, found := s.Store.object(s.Config.Objects.Prefix + pack.ID(p.ID).Object())
		return !found
	})
}

func (r *recoveryRun) deliveredMail() map[int]bool {
	delivered := map[int]bool{}
	for login := range r.passwords {
		for _, n := range r.source.Server(login).MessageNumbers() {
			delivered[n] = true
		}
	}
	return delivered
}

func (r *recoveryRun) listBackups(s *side) []wire.Backup {
	_, repo := r.openRepo(s, newDisk())
	list, err := repo.List(context.Background())
	s.must("list the backups", err)
	return list.Backups
}

// mailInBackup returns the mail in a backup, or none if that has been pruned meanwhile.
func (r *recoveryRun) mailInBackup(s *side, id string) storedMail {
	if r.restored[id] == nil {
		r.restored[id], _ = r.readBackup(s, backup.RestoreOptions{Backup: id, AllowDamaged: true})
	}
	return r.restored[id]
}

func (r *recoveryRun) readBackup(s *side, o backup.RestoreOptions) (_ storedMail, err error) {
	d, err := r.restoreBackup(s, o)
	if err != nil {
		return nil, err
	}
	db, err := kv.Open(path.Join(dataDir, "state"), kv.Options{FS: d, MustExist: true, Logger: fatalOnlyLogger{s.World}})
	s.must("open what was restored", err)
	defer db.Close()
	state, stored := spool.Reader{R: db}, storedMail{}
	for q := range state.Queues("", &err) {
		for m := range state.Messages(q.Name, 0, &err) {
			if data, err := state.OpenBody(m.Body); err == nil {
				if _, err := io.Copy(io.Discard, data); err == nil {
					stored[m.Body] = numberFromSender(string(m.From))
				}
				data.Close()
			}
		}
	}
	return stored, err
}

// checkService returns an error unless new mail is accepted, all mail can be read, and backups work.
func (r *recoveryRun) checkService() error {
	if r.isMoveForgotten() || r.source.outgoing().IsRunning() {
		return fmt.Errorf("the clusters have not agreed on the outcome of the move; the source has %+v", r.source.outgoing())
	}
	var fresh []*Message
	for _, s := range r.sides() {
		fresh = append(fresh, r.send(s, s.resident+"@"+providerDomain))
		if s.serves() || s.outgoing().IsActive() {
			fresh = append(fresh, r.send(s, movedMailbox))
		}
	}
	for _, m := range fresh {
		if !m.IsAccepted() {
			return fmt.Errorf("new mail for %s is not accepted: %s", m.To[0], m.LastReply())
		}
	}
	time.Sleep(time.Second)
	if err := r.checkReadable(); err != nil {
		return err
	}
	return errors.Join(r.checkBackup(r.source), r.checkBackup(r.destination))
}

// checkReadable has the customers fetch their mail. It returns an error if they cannot read a message that is listed,
// or do not get an acknowledged one that no fault has destroyed.
func (r *recoveryRun) checkReadable() error {
	var errs []error
	read := map[int]bool{}
	for _, s := range r.sides() {
		logins := []string{s.resident}
		if s.serves() {
			logins = append(logins, movedLogin)
		}
		for _, login := range logins {
			if s.QueueLen("account/"+login) > 0 {
				r.deliverQueue(s, login)
			}
			if err := r.download(s, login, read); err != nil {
				errs = append(errs, fmt.Errorf("POP3 session of %s at the %s: %w", login, s.name, err))
			}
		}
	}
	maps.Copy(read, r.deliveredMail())
	var missing []int
	for _, m := range r.source.ledger.all() {
		if m.IsAccepted() && !read[m.Number] && !r.destroyed[m.Number] {
			missing = append(missing, m.Number)
		}
	}
	if len(missing) > 0 {
		errs = append(errs, fmt.Errorf("no customer can read the messages %v: MAIL IS LOST", missing))
	}
	return errors.Join(errs...)
}

// download retrieves a whole mailbox by POP3, and adds the numbers of the intact messages to read.
func (r *recoveryRun) download(s *side, login string, read map[int]bool) error {
	conn, err := s.cluster.dialPort(context.Background(), r.source.senders, 110)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(5 * time.Minute))
	session := popSession{textproto.NewConn(conn)}
	if err := errors.Join(session.readStatus(), session.command("USER "+login), session.command("PASS "+r.passwords[login])); err != nil {
		return err
	}
	listing, failure := session.multiline("UIDL")
	for _, entry := range listing {
		lines, err := session.multiline("RETR " + strings.Fields(entry)[0])
		data := []byte(strings.Join(lines, "\r\n") + "\r\n")
		if err != nil {
			failure = err
		} else if m := r.source.checker.message(numberFromData(data)); m != nil && bytes.HasSuffix(data, m.Data) {
			read[m.Number] = true
		}
	}
	return errors.Join(failure, session.command("QUIT"))
}

// checkBackup returns an error unless a new backup succeeds and restores all of the server's mail. A clone's attempt
// must not add a newer backup of that cluster.
func (r *recoveryRun) checkBackup(s *side) error {
	var want []int
	for m := range s.cluster.messages() {
		if m.Queue.IsMailbox() && m.Queue.Login() != movedLogin || s.serves() && m.Queue == spool.MailboxQueue(movedLogin) {
			want = append(want, numberFromSender(string(m.From)))
		}
	}
	id, err := r.run(s, "backup create")
	if err != nil {
		return fmt.Errorf("a backup of the %s fails: %w", s.name, err)
	}
	if s.sharesIDWithClone() {
		if _, err := r.run(&s.clone.side, "backup create"); err == nil {
			return fmt.Errorf("both the %s and its clone make backups", s.name)
		}
	}
	stored, err := r.readBackup(s, backup.RestoreOptions{Backup: wire.LatestBackup})
	if err != nil && strings.Contains(err.Error(), "by its ID") {
		stored, err = r.readBackup(s, backup.RestoreOptions{Backup: id})
	}
	if err != nil {
		return fmt.Errorf("the backup of the %s cannot be restored: %w", s.name, err)
	}
	got := slices.Collect(maps.Values(stored))
	if missing := slices.DeleteFunc(want, func(n int) bool { return slices.Contains(got, n) }); len(missing) > 0 {
		return fmt.Errorf("the backup of the %s lacks the messages %v", s.name, missing)
	}
	return nil
}

// checkNothingBounced fails the test if a sender has received a DSN.
func (r *recoveryRun) checkNothingBounced() {
	for _, server := range r.source.peers.servers {
		for _, d := range server.Deliveries() {
			if n := numberFromData(d.Data); d.From == "" && !r.destroyed[n] {
				r.source.reportViolation(recoveryInvariant, "message %d has bounced", n)
			}
		}
	}
}
