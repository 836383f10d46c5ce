package cluster

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path"
	"slices"
	"sync"
	"time"

	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/objects/objcache"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

const (
	recoveryPoll  = 2 * time.Second  // how often the data directory is listed while it holds diverged state
	recoveryRetry = 10 * time.Minute // for messages that could not be requeued; a change of accounts triggers it, too
	recoveryFlush = 100              // requeued messages between flushes; a crash duplicates at most this many

	recoveryCacheBytes = 4 << 20 // for the old state store
	recoveryOpenFiles  = 64

	// Records that the recovery adds to the old state.
	recoveredPrefix = spool.LocalPrefix + "recovered/" // followed by ID and queue: wasRequeued or wasPresent
	uidsAdvancedKey = spool.LocalPrefix + "recovered-uids"
	wasRequeued     = "requeued"
	wasPresent      = "present"
)

// recovery requeues the messages of diverged state, which a resync has moved into a subdirectory. It
// reports that directory until an operator removes it.
type recovery struct {
	*proposer

	mu   sync.Mutex
	dirs []*divergedState // replaced as a whole; the elements do not change
}

// divergedState is the result of the last pass over one directory.
type divergedState struct {
	dir       string
	reason    string
	manual    bool
	requeued  int
	remaining int   // messages that exist only in this directory
	err       error // why the pass failed, or else the first requeue error

	lastPass         time.Time // zero before the first complete pass
	directoryVersion uint64    // DirectoryVersion before that pass
}

func (s *divergedState) isComplete() bool { return !s.lastPass.IsZero() && s.err == nil }

func (s *divergedState) warning() string {
	text := fmt.Sprintf("this node had diverged from the cluster (%s). ", s.reason)
	switch {
	case s.isComplete():
		return text + fmt.Sprintf("%d messages that only it held were queued again; none is left. Its other changes, such as to accounts, are not in the cluster. Remove %s to clear this warning", s.requeued, s.dir)
	case s.err == nil:
		return text + fmt.Sprintf("Keep %s: the messages that only it holds are being queued again", s.dir)
	case s.remaining == 0:
		return text + fmt.Sprintf("Keep %s: it may hold the only copy of messages, and requeueing them is retried after this error: %v", s.dir, s.err)
	}
	return text + fmt.Sprintf("%d messages were queued again. Keep %s: it holds the only copy of %d more, which are retried; the first failed with: %v", s.requeued, s.dir, s.remaining, s.err)
}

func (n *recovery) states() []*divergedState {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirs
}

func (n *recovery) publish(dirs []*divergedState) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dirs = slices.Clone(dirs)
	remaining := 0
	for _, s := range dirs {
		remaining += s.remaining
	}
	n.metrics.diverged.Set(float64(len(dirs)))
	n.metrics.unrecovered.Set(float64(remaining))
}

func (n *recovery) warnings() (out []string) {
	for _, s := range n.states() {
		out = append(out, s.warning())
	}
	return out
}

// scan updates the list of directories with diverged state, and returns a copy of it.
func (n *recovery) scan() []*divergedState {
	known := n.states()
	names, err := datadir.OldDirs(n.host, n.opts.Dir, datadir.DivergedPrefix)
	if err != nil {
		return slices.Clone(known)
	}
	var dirs []*divergedState
	for _, name := range names {
		s := &divergedState{dir: path.Join(n.opts.Dir, name), reason: "reason not recorded", manual: true}
		if i := slices.IndexFunc(known, func(k *divergedState) bool { return k.dir == s.dir }); i >= 0 {
			s = known[i]
		} else if r, _ := datadir.LoadOldResync(n.host, s.dir); r != nil {
			s.reason, s.manual = r.Reason, r.Manual
		}
		dirs = append(dirs, s)
	}
	n.publish(dirs)
	return dirs
}

// run requeues the messages of all diverged states. It returns when no diverged state is left, or the node stops.
func (n *recovery) run() {
	for dirs := n.states(); len(dirs) > 0; dirs = n.scan() {
		dirs = slices.Clone(dirs)
		for i, s := range dirs {
			due := s.lastPass.IsZero() || s.directoryVersion != n.DirectoryVersion() || time.Since(s.lastPass) >= recoveryRetry
			if s.isComplete() || !due || n.Leader() == "" || n.CheckIntake() != nil || n.Barrier(n.ctx) != nil {
				continue
			}
			next := &divergedState{dir: s.dir, reason: s.reason, manual: s.manual, directoryVersion: n.DirectoryVersion()}
			err := n.recoverDir(next)
			if n.ctx.Err() != nil {
				return
			}
			if next.err = cmp.Or(err, next.err); !isTemporary(err) {
				next.lastPass = time.Now()
			}
			if next.warning() != s.warning() {
				n.log.Error(next.warning(), "requeued", next.requeued, "left", next.remaining)
			}
			dirs[i] = next
			n.publish(dirs)
		}
		if host.Sleep(n.ctx, recoveryPoll) != nil {
			return
		}
	}
}

// isTemporary reports whether err concerns the cluster's availability rather than one message.
func isTemporary(err error) bool {
	return mail.KindOf(err) == mail.Unavailable && !body.IsRemoteError(err) || mail.KindOf(err) == mail.Limit
}

// recoverDir opens the old state and requeues every message that was accepted after the histories forked.
func (n *recovery) recoverDir(s *divergedState) (err error) {
	// Opening would install a snapshot that the leader had sent, over the state that is to be recovered.
	if err := snapshots.NewOffline(n.host.FS, path.Join(s.dir, datadir.SnapshotDir)).DiscardStreams(); err != nil {
		return err
	}
	old, err := openOffline(n.host, Options{Dir: s.dir, Keyring: n.opts.Keyring, SimulatedTime: n.opts.SimulatedTime, Wall: n.opts.Wall, SegmentBytes: n.opts.SegmentBytes,
		CacheBytes: recoveryCacheBytes, MemTableBytes: recoveryCacheBytes, OpenFiles: recoveryOpenFiles, Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		return err
	}
	defer func() {
		_, cerr := old.runUnlessFailed(func() error { return errors.Join(old.db.Flush(), old.closeStores()) })
		err = cmp.Or(err, cerr)
	}()
	if _, err := old.applyTail(); err != nil { // any entry of the log may have been acknowledged
		return err
	}
	if err := n.advanceUIDs(old); err != nil {
		return err
	}
	var common uint64
	if !s.manual {
		if common, err = machine.CommonIndex(old.db, n.db); err != nil {
			return err
		}
	}
	after := mail.NewID(common, mail.MaxPlace)
	var scanErr error
	for q := range old.Spool().Queues("", &scanErr) {
		for m := range old.Spool().Messages(q.Name, after, &scanErr) {
			if err := n.recoverMessage(old, &m, s); isTemporary(err) {
				return err
			} else if err != nil {
				s.remaining, s.err = s.remaining+1, cmp.Or(s.err, fmt.Errorf("message %s in %s: %w", m.ID, m.Queue, err))
			}
		}
		s.err = cmp.Or(s.err, scanErr)
	}
	return cmp.Or(scanErr, n.countPendingDSNs(old, after, s))
}

// recoverMessage requeues one message, unless that has been done or the cluster has it.
func (n *recovery) recoverMessage(old *Node, m *spool.Message, s *divergedState) error {
	key := fmt.Append([]byte(recoveredPrefix), m.ID, m.Queue)
	marker, err := old.db.Get(key)
	if string(marker) == wasRequeued {
		s.requeued++
	}
	if err != nil || marker != nil {
		return err
	}
	result := wasPresent
	if existing, ok, _ := (spool.Reader{R: n.db}).Message(m.Queue, m.ID); !ok || existing.Arrived != m.Arrived { // both histories use the same IDs
		if err := n.requeue(old, m); err != nil {
			return err
		}
		result = wasRequeued
		s.requeued++
	}
	err = old.writeLocal(func(tx kv.Tx) error { return tx.Set(key, []byte(result)) })
	if err == nil && result == wasRequeued && s.requeued%recoveryFlush == 0 {
		err = old.db.Flush()
	}
	return err
}

// requeue stores a message of the old state in the same queue of the cluster.
func (n *recovery) requeue(old *Node, m *spool.Message) error {
	hold, err := n.ownerHold(old, m)
	if hold == nil && err == nil {
		hold, err = n.holdFor(old, m)
	}
	if err != nil {
		return err
	}
	envelope := m.Envelope()
	target := spool.Target{Queue: m.Queue, To: envelope.To}
	envelope.To = nil
	c := intake.Message{Source: intake.Recovered, Hold: hold,
		Mail: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: envelope, Targets: []spool.Target{target}, Size: m.BodySize()},
			Copies: []spool.Copy{{PrependHeaders: m.PrependHeaders, SkipBytes: m.SkipBytes, Expires: m.Expires, QuarantineLimit: math.MaxInt64, Sender: m.Sender, TLS: m.TLS}}},
		History: history.ArrivalFor(fmt.Sprintf("recovered from diverged node %s, where it was %s", n.opts.Node, m.ID)),
	}
	source := old.Spool()
	source.Remote = objcache.Uncached{Context: n.ctx, Store: n.opts.ObjectStore, State: source.Bodies()}
	stored, err := source.OpenBody(m.Body)
	if err != nil {
		return err
	}
	defer stored.Close()
	body := bufio.NewReaderSize(stored, int(min(m.BodySize(), mimeparse.MaxHeaderBytes)))
	header, _ := body.Peek(body.Size()) // an error recurs when the body is read
	header = bytes.Clone(header)
	screen := func() (rulebook.Screening, error) {
		if n.opts.Screen == nil {
			return rulebook.Screening{}, nil
		}
		return n.opts.Screen(n.ctx, c.Mail, header)
	}
	if c.Rules, err = screen(); err == nil {
		_, err = n.StoreMessage(n.ctx, c, body, screen)
	}
	return err
}

// ownerHold returns a hold if the message's login may belong to another customer in the cluster, so that
// an operator decides. A hold does not hide quarantined mail, which therefore stays in the old state.
func (n *recovery) ownerHold(old *Node, m *spool.Message) (*spool.Hold, error) {
	login := m.Queue.Login()
	if login == "" {
		return nil, nil
	}
	current, err := n.Directory().Account(login)
	previous, previousErr := old.Directory().Account(login)
	switch {
	case err != nil:
		return nil, err
	case current == nil && previous != nil && previous.IsMailbox():
		return nil, mail.Failf(mail.NotFound, "there is no mailbox %s with the user name %s; create it", previous.PrimaryAddress(), login)
	case current == nil:
		return nil, mail.Failf(mail.NotFound, "there is no account %s; create it", login)
	case current.Removed != 0: // the message would be purged with it
		return nil, mail.Failf(mail.Conflict, "mailbox %s has been removed; recover it", current.PrimaryAddress())
	case previousErr != nil || previous != nil && previous.Created == current.Created:
		return nil, previousErr
	}
	reason := fmt.Sprintf("recovered for an earlier account %s, which may be another customer's", login)
	if m.Queue.IsQuarantine() {
		return nil, mail.Fail(mail.Conflict, "it was "+reason)
	}
	return &spool.Hold{By: "bsmtpd", Reason: reason, At: n.Now()}, nil
}

// holdFor returns the hold with which a message is requeued, or nil. If its queue was on hold or
// suspended only in the old state, the message itself is held.
func (n *recovery) holdFor(old *Node, m *spool.Message) (*spool.Hold, error) {
	if rulebook.HoldingRule(m.Hold) != 0 { // the rule's ID may belong to another rule in the cluster, whose end would release it
		return &spool.Hold{By: "bsmtpd", Reason: "held by " + m.Hold.By + " on a diverged node", At: m.Hold.At, Virus: m.Hold.Virus}, nil
	}
	if m.Hold.IsForSpam() { // with its old time, it could expire without being listed
		return &spool.Hold{By: m.Hold.By, Reason: m.Hold.Reason, At: n.Now()}, nil
	}
	if m.Hold != nil || !m.Queue.IsPushed() {
		return m.Hold, nil
	}
	previous, err := queueHold(old.Spool(), m.Queue, n.Now())
	if err != nil || previous == nil {
		return nil, err
	}
	current, err := queueHold(spool.Reader{R: n.db}, m.Queue, n.Now())
	if err != nil || current != nil {
		return nil, err
	}
	return &spool.Hold{By: previous.By, Reason: previous.Reason, At: previous.At}, nil
}

// queueHold returns the hold or suspension that stops a queue, or nil.
func queueHold(r spool.Reader, name spool.QueueName, now mail.Time) (*spool.Hold, error) {
	q, _, err := r.Queue(name)
	if err != nil || q.Hold != nil && (q.Hold.Until == 0 || q.Hold.Until > now) {
		return q.Hold, err
	}
	s, err := r.ActiveSuspension(name, now)
	if err != nil || s == nil {
		return nil, err
	}
	return &s.Hold, nil
}

// countPendingDSNs reports the failed messages whose sender has not been notified. They are not requeued.
func (n *recovery) countPendingDSNs(old *Node, after mail.ID, s *divergedState) error {
	for key := (spool.DSNKey{ID: after}); ; {
		pending, err := old.Spool().PendingDSNs(key, recoveryFlush)
		if err != nil || len(pending) == 0 {
			return err
		}
		for _, dsn := range pending {
			if key = dsn.Key; key.ID > after {
				s.remaining, s.err = s.remaining+1, cmp.Or(s.err, fmt.Errorf("the DSN for message %s was not sent; notify its sender, %s", key.ID, dsn.From))
			}
		}
	}
}

// advanceUIDs moves the IMAP UIDs of all folders past any that the old history may have assigned. Otherwise a
// client would mistake a new message for a known one. folders.SetCluster advances the UIDs whenever the cluster ID
// changes.
func (n *recovery) advanceUIDs(old *Node) error {
	if marker, err := old.db.Get([]byte(uidsAdvancedKey)); err != nil || marker != nil {
		return err
	}
	for _, id := range []string{n.identity.Cluster, n.identity.Cluster + " diverged", n.identity.Cluster} {
		if _, err := propose[machine.None](n.ctx, n.proposer, folders.SetCluster{Cluster: id}, nil); err != nil {
			return err
		}
	}
	return old.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(uidsAdvancedKey), []byte{1}) })
}
