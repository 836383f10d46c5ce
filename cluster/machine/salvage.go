package machine

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/cluster/move/records"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Salvage restores the consistency of a state that has lost records. It is not a command: it runs offline, on a
// copy that becomes the state of a new cluster. Call Prepare, then Replay for each remaining log entry, then
// Finish.
type Salvage struct {
	Machine *Machine
	Tx      kv.Tx // writes through: see kv.Direct
	Report  func(spool.Finding)

	// Gaps are the key ranges in which records may be missing, outdated or already deleted.
	Gaps kv.Gaps

	// IsOutdated reports whether the damage may hide the newest version of a record.
	IsOutdated func(key []byte) bool

	// Entry returns an earlier log entry, if it is readable.
	Entry func(index uint64) (p Position, entry []byte, ok bool)

	// PackContents returns the readable chunks of a pack in the object store.
	PackContents func(body.Pack) ([]body.RemoteChunk, error)

	// EntriesLost is set by the caller when it has skipped a log entry.
	EntriesLost bool

	// LastEntry is the index of the last log entry that Replay will get.
	LastEntry uint64

	// Protocol is the version that the damaged directory requires, in case the state has lost its active version.
	Protocol int

	// SkipFailing names the commands that Replay skips if they fail with a BugError.
	SkipFailing []string

	// Save stores a file for the operator, and returns its path. It is needed only with SkipFailing.
	Save func(name string, data []byte) (string, error)

	hasSkipped      bool                        // a command of SkipFailing has been skipped
	failedChunks    map[body.ChunkID]commandPos // the chunks that could not be staged since then
	namedEntries    map[uint64]bool             // see indexReferences
	uncertainRoutes map[mail.Login]bool         // accounts whose route may be wrong
	bodyRefs        map[uint64]map[int]bool     // see indexReferences
	skippedDeletes  map[spool.QueueName]bool    // queues in which the replay has skipped an IMAP deletion
	failedRemovals  map[mail.Login]bool         // accounts whose removal has failed in a replay
}

// NewSalvage loads the Machine of a damaged state. If the state has lost its applied index, the replay continues
// after entry minIndex. Applying an entry twice can duplicate a message but not lose one.
func NewSalvage(tx kv.Tx, gaps kv.Gaps, minIndex uint64, report func(spool.Finding)) (s *Salvage, err error) {
	for _, record := range []struct {
		key   string
		valid func(value []byte) bool
	}{
		{appliedKey, func(v []byte) bool { return len(v) == 16 }},
		{settingsKey, func(v []byte) bool { return kv.Decode(v, new(Settings)) == nil }},
	} {
		v, err := tx.Get([]byte(record.key))
		if err == nil && v != nil && !record.valid(v) {
			gaps, err = append(gaps, kv.Gap{Range: kv.Prefix(record.key)}), tx.Delete([]byte(record.key))
		}
		if err != nil {
			return nil, err
		}
	}
	undecodable, err := directory.DropUndecodable(tx)
	if err != nil {
		return nil, err
	}
	gaps = append(gaps, undecodable...)
	s = &Salvage{Tx: tx, Gaps: gaps, Report: report, IsOutdated: func([]byte) bool { return false }, uncertainRoutes: map[mail.Login]bool{},
		skippedDeletes: map[spool.QueueName]bool{}, failedRemovals: map[mail.Login]bool{}, failedChunks: map[body.ChunkID]commandPos{}}
	if s.Machine, err = Load(tx); err == nil && gaps.Contains([]byte(appliedKey)) {
		err = s.Machine.Skip(tx, minIndex)
	}
	return s, err
}

// Prepare repairs the records that the replayed commands depend on. now is used if the state has lost its machine
// time.
func (s *Salvage) Prepare(now mail.Time) error {
	if err := s.remote(now).Prepare(); err != nil {
		return fmt.Errorf("repair the records of the object store: %w", err)
	}
	if len(s.Gaps) == 0 {
		return nil
	}
	if err := s.restoreStaged(); err != nil {
		return err
	}
	return s.repair(now, spool.Salvage.Prepare)
}

// Replay applies a log entry, and reports any mail in it that may have been lost because of the damage.
func (s *Salvage) Replay(p Position, entry []byte) error {
	_, cmds, _ := decodeEntry(entry) // Apply returns the error
	overlay := kv.NewOverlay(s.Tx)
	res, renumbered, err := s.applySkipping(overlay, p, entry, cmds)
	if err != nil {
		return err
	}
	for i, reply := range res.Replies {
		out, _ := reply.Value.(spool.EnqueueResult)
		refused := slices.ContainsFunc(out.Targets, spool.TargetResult.HasFailed)
		if s.mayDiffer() && cmds[i].kind == KindOf(directory.RemoveAccount{}) && mail.KindOf(reply.Err) != mail.NotFound {
			if removal, ok := cmds[i].decodePayload().(directory.RemoveAccount); ok && reply.Err != nil {
				s.failedRemovals[removal.Login] = true
			} else {
				delete(s.failedRemovals, removal.Login)
			}
		}
		failed := reply.Err != nil || refused || out.Deferral != nil
		switch {
		case s.hasSkipped && failed:
			if err := s.saveCommand(p.Index, i, &cmds[i], reply); err != nil {
				return err
			}
		case mail.KindOf(reply.Err) == mail.Broken:
			s.Report(spool.Finding{Kind: spool.FindingLost, Text: fmt.Sprintf("a command in log entry %d, which may have stored a message, met a damaged record: %s", p.Index, reply.Err)})
		case !s.mayDiffer(): // the result is the original one
		case reply.Err != nil && cmds[i].storesMail():
			s.Report(spool.Finding{Kind: spool.FindingLost, Text: fmt.Sprintf("a message in log entry %d could not be stored, as may have happened originally: %s", p.Index, reply.Err)})
		case refused || out.ID == 0 && len(out.Targets) > 0:
			s.Report(spool.Finding{Kind: spool.FindingLost, Text: fmt.Sprintf("a message in log entry %d was rejected for its account or quota; it may have been rejected originally too", p.Index)})
		case reply.Err != nil:
			s.Report(spool.Finding{Kind: spool.FindingCheck, Text: fmt.Sprintf("a command in log entry %d failed, as it may have originally: %s", p.Index, reply.Err)})
		}
	}
	if err := overlay.Apply(); err != nil {
		return err
	}
	return s.holdRenumbered(renumbered)
}

// Finish deletes the messages whose body is unreadable, and holds the mail that might go to the wrong server.
func (s *Salvage) Finish(now mail.Time) error {
	if err := s.repair(now, spool.Salvage.Finish); err != nil {
		return err
	}
	if err := s.finishRemote(now); err != nil {
		return fmt.Errorf("repair the records of the object store: %w", err)
	}
	err := directory.Salvage{Tx: s.Tx}.EachOutdated(s.IsOutdated, func(login mail.Login, object string) {
		if !s.uncertainRoutes[login] {
			s.uncertainRoutes[login] = true
			s.Report(spool.Finding{Kind: spool.FindingHeld, Queue: spool.AccountQueue(login), Text: "the settings of " + object + " may be outdated; check the route, then release the queue"})
		}
	})
	if err = errors.Join(err, catalog.DropUnreadable(&s.begin(now).Txn), records.DropUnreadable(s.Tx)); err != nil {
		return err
	}
	for _, queue := range slices.Sorted(maps.Keys(s.skippedDeletes)) {
		s.Report(spool.Finding{Kind: spool.FindingCheck, Queue: queue, Text: "messages that the customer deleted shortly before the server stopped are back"})
	}
	if s.hasSkipped {
		s.Report(spool.Finding{Kind: spool.FindingCheck, Text: skipAdvice})
	}
	if err := s.lockFailedRemovals(); err != nil {
		return err
	}
	for _, login := range slices.Sorted(maps.Keys(s.uncertainRoutes)) {
		hold := spool.HoldQueue{Queue: spool.AccountQueue(login), By: "salvage", Reason: "settings of the account were lost to disk damage; check its route"}
		if err := hold.Apply(&s.begin(now).Txn); err != nil {
			return err
		}
	}
	return nil
}

// lockFailedRemovals denies access to the accounts that the replay could not remove. The login may have
// been given to another customer, who must not get the former customer's mail.
func (s *Salvage) lockFailedRemovals() error {
	for _, login := range slices.Sorted(maps.Keys(s.failedRemovals)) {
		s.uncertainRoutes[login] = true
		s.Report(spool.Finding{Kind: spool.FindingHeld, Queue: spool.AccountQueue(login),
			Text: "the account was to be removed, but has mail; its passwords are deleted. If the login has a new owner, remove the former owner's mail first"})
		if err := credentials.RecordKinds.DeleteAccount(s.Tx, login); err != nil {
			return err
		}
	}
	return nil
}

func (s *Salvage) begin(now mail.Time) *txn {
	protocol := MaxProtocol(max(s.Protocol, s.Machine.protocol))
	tx := s.Machine.begin(s.Tx, protocol, history.Writer{Tx: s.Tx}, nil)
	if tx.Now == 0 {
		tx.Now = now
	}
	tx.OnChange, tx.OnDisposition = nil, nil // folders.Salvage updates the folders afterward
	return tx
}

func (s *Salvage) repair(now mail.Time, step func(spool.Salvage, spool.BodyRefs) error) error {
	tx := s.begin(now)
	var err error
	for login := range (quota.Reader{R: s.Tx}).All(&err) {
		if err := quota.Set(s.Tx, login, quota.Usage{}); err != nil {
			return err
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	queues := spool.Salvage{Txn: &tx.Txn, Gaps: s.Gaps, IsOutdated: s.IsOutdated, Report: s.Report, Envelope: s.envelopeFromHistory, Original: s.originalMessage, RestoreBody: s.restoreBody,
		Untraced: s.findInHistory}
	if err := step(queues, BodyRefs(s.Tx)); err != nil {
		return fmt.Errorf("repair the queues: %w", err)
	}
	if err := s.repairDirectory(tx.Now); err != nil {
		return fmt.Errorf("repair the accounts: %w", err)
	}
	err = nil
	for a := range (directory.Reader{R: s.Tx}).AccountsAndMailboxes("", &err) {
		bytes, messages, err := spool.Reader{R: s.Tx}.Usage(a.Login)
		if err == nil {
			err = errors.Join(quota.Set(s.Tx, a.Login, quota.Usage{Bytes: bytes, Messages: messages}), folders.Salvage(&tx.Txn, a.Login, a.Created, s.Gaps))
		}
		if err != nil {
			return fmt.Errorf("repair the quota and folders of account %s: %w", a.Login, err)
		}
		tx.Effects = nil
	}
	return err
}

func (s *Salvage) repairDirectory(now mail.Time) (err error) {
	accounts := directory.Salvage{Tx: s.Tx, Now: now, Gaps: s.Gaps,
		Created: func(login mail.Login) mail.Time {
			mailbox, _ := folders.Reader{R: s.Tx}.Mailbox(login) // a different creation time would discard the folders
			return mailbox.AccountCreated
		},
		MovedIn: func(login mail.Login) mail.Time {
			at, err := move.Reader{R: s.Tx}.MovedIn(login)
			if err != nil { // a former customer's tokens must not work again
				return now
			}
			return at
		},
		Recreated: func(login mail.Login, object string) {
			s.uncertainRoutes[login] = true
			s.Report(spool.Finding{Kind: spool.FindingHeld, Queue: spool.AccountQueue(login), Text: object + " was recreated without its settings; set them again, then release the queue"})
		}}
	if err := accounts.Run(); err != nil {
		return err
	}
	for q := range (spool.Reader{R: s.Tx}).Queues("", &err) {
		if login := q.Name.Login(); login != "" && q.Messages > 0 {
			if err := accounts.EnsureAccount(login); err != nil {
				return err
			}
		}
	}
	return err
}

// envelopeFromHistory returns the sender and the recipients of a message from the history, if that has them.
func (s *Salvage) envelopeFromHistory(it spool.Item) (from mail.Address, to []mail.Address) {
	entries, _ := history.Reader{R: s.Tx}.Lookup(history.AttemptID{ID: it.ID}, it.Queue.Login())
	for _, e := range entries {
		for _, address := range e.To {
			if !slices.Contains(to, address) && (!it.Queue.IsOutbound() || address.Domain() == it.Queue.Domain()) {
				from, to = e.From, append(to, address)
			}
		}
	}
	return from, to
}
