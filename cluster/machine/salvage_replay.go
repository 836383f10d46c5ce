package machine

import (
	"maps"
	"reflect"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// The commands of a log entry allocate consecutive IDs. If a command's result on a damaged state differs from its
// original result, the following IDs shift, and later entries refer to the wrong message or body. The log does not
// record results, so a salvage gives each message that could be confused a spare ID that no later entry refers to.

// spareSeqBase is the first sequence number within an entry that is used for spare IDs.
const spareSeqBase = (mail.MaxPlace + 1) / 2

// replayRules change how a salvage applies an entry to a damaged state.
type replayRules struct {
	seqMap         map[int]int              // replacements for the sequence numbers that IDs must not use
	skipped        map[int]*BugError        // the commands that are not applied, by position in the entry
	afterSkip      bool                     // a command of this or an earlier entry was skipped
	keepLimits     bool                     // waiveLimit waives nothing
	idsUsed        int                      // number of IDs that the entry has taken
	attachedCopies []int                    // sequence numbers of the bodies of attached mirror copies
	waived         bool                     // a message was stored that would have been rejected
	skippedDeletes map[spool.QueueName]bool // see Salvage

	beginPack func(body.PackNumber) *body.BeginPack // see Salvage
}

// waiveLimit reports whether a message that exceeds a quota or limit is stored anyway, and records the waiver.
// Limits are waived in a salvage, because the damaged state may have outdated ones. Outside a salvage, r is nil.
func (r *replayRules) waiveLimit() bool {
	if r == nil || r.keepLimits {
		return false
	}
	r.waived = true
	return true
}

// noteAttachedCopy records the body of an attached mirror copy for planIDs. Outside a salvage, r is nil.
func (r *replayRules) noteAttachedCopy(id spool.BodyID) {
	if r != nil {
		r.attachedCopies = append(r.attachedCopies, seqOf(id))
	}
}

// apply applies a command so that a different result loses no mail. IMAP commands name messages by UID, and UIDs
// shift like IDs, so nothing is expunged, moved or marked as deleted.
func (r *replayRules) apply(tx *txn, c *Command) (any, error) {
	tx.replay = r
	tx.history.LastID = mail.NewID(LogIndexOf(tx.history.CommandID), mail.MaxPlace) // includes the replaced IDs
	tx.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		res, err := tx.charge(q, size)
		if r.afterSkip && res.Refusal == spool.NoAccount { // a refusal could bounce the message; an error saves it
			return res, mail.Fail(mail.Conflict, "account "+string(q.Login())+" does not exist")
		}
		r.waived = r.waived || res.Refusal == spool.OverQuota
		return res, err
	}
	tx.allowOverQuota()
	switch payload := c.decodePayload().(type) {
	case folders.Delete:
		r.skippedDeletes[spool.InboundQueue(payload.Selection.Login, payload.Selection.Folder != folders.Waiting)] = true
		return folders.EditResult{}, nil
	case folders.Transfer:
		if payload.Move && payload.Selection.Folder != folders.Waiting {
			return folders.EditResult{}, nil
		}
		payload.Move = false // a copy allocates the same IDs as the move did
		return payload.Apply(&tx.Txn)
	case folders.StoreFlags:
		if payload.Op != folders.FlagsClear {
			payload.FlagSet.Flags &^= folders.Deleted
		}
		return None{}, payload.Apply(&tx.Txn)
	case folders.Append:
		r.ensureFolder(tx, &payload)
		return payload.Apply(&tx.Txn, c.data)
	case folders.ImportMessage:
		r.ensureFolder(tx, &payload.Append)
		return payload.Apply(&tx.Txn, c.data)
	case body.BeginPack:
		return tx.BodyStore().ReplayBeginPack(payload)
	case body.CommitPack:
		return tx.BodyStore().ReplayCommitPack(payload, r.beginPack(payload.Pack))
	case folders.UpdateImported:
		payload.FlagSet.Flags &^= folders.Deleted
		return None{}, payload.Apply(&tx.Txn)
	}
	return commands[c.kind].apply(tx, c)
}

// ensureFolder redirects a message to the inbox if its folder was lost.
func (r *replayRules) ensureFolder(tx *txn, a *folders.Append) {
	if _, err := (folders.Reader{R: tx.Tx}).Folder(a.Login, a.Folder); mail.KindOf(err) == mail.NotFound {
		a.Folder, r.waived = folders.Inbox, true
	}
}

// decodePayload returns the decoded payload of c, or nil if the kind is unknown or the payload does not decode.
func (c *Command) decodePayload() any {
	spec, ok := commands[c.kind]
	if !ok {
		return nil
	}
	payload := reflect.New(spec.payloadType)
	if kv.Decode(c.payload, payload.Interface()) != nil {
		return nil
	}
	return payload.Elem().Interface()
}

// mapSeq returns the sequence number to use for an entry's next ID, given the regular one. r may be nil.
func (r *replayRules) mapSeq(regular int) int {
	if r == nil {
		return regular
	}
	r.idsUsed = regular + 1
	if mapped, ok := r.seqMap[regular]; ok {
		return mapped
	}
	return regular
}

func seqOf(id mail.ID) int { return int(id % (mail.MaxPlace + 1)) }

// mayDiffer reports whether a command may have another result than originally.
func (s *Salvage) mayDiffer() bool { return s.isDamaged() || s.hasSkipped }

func (s *Salvage) isDamaged() bool { return s.EntriesLost || len(s.Gaps) > 0 }

// planIDs applies an entry to a copy of the state. It returns the rules for applying the entry safely, and the
// messages that those rules renumber.
func (s *Salvage) planIDs(p Position, entry []byte, cmds []Command, skipped map[int]*BugError) (*replayRules, []spool.Item, error) {
	rules := &replayRules{seqMap: map[int]int{}, skipped: skipped, skippedDeletes: s.skippedDeletes, beginPack: s.beginPack}
	rules.afterSkip = s.hasSkipped
	s.indexReferences(p.Index)
	if !s.isDamaged() && !s.namedEntries[p.Index] {
		// Usually no node got past the skipped command, so nothing refers to these IDs. Mail above a limit is saved.
		rules.keepLimits = true
		return rules, nil, nil
	}
	overlay, dryRun := kv.NewOverlay(s.Tx), *s.Machine
	dryRun.feeds, dryRun.feedLogins, dryRun.replay = nil, map[mail.Login]bool{}, rules
	res, err := dryRun.Apply(overlay, p, entry)
	if err != nil {
		return nil, nil, err
	}
	shifted := s.planBodies(p.Index, cmds, res.Replies, rules)
	queuesOf := make([][]spool.QueueName, min(rules.idsUsed, spareSeqBase))
	count := map[spool.QueueName]int{}
	for seq := range queuesOf {
		if queuesOf[seq], err = (spool.Reader{R: overlay}).QueuesContaining(mail.NewID(p.Index, seq)); err != nil {
			return nil, nil, err
		}
		for _, queue := range queuesOf[seq] {
			count[queue]++
		}
	}
	for _, seq := range rules.attachedCopies {
		if shifted && seq < spareSeqBase { // planBodies may have given the ID to a staged body
			rules.seqMap[seq] = spareSeqBase + seq
		}
	}
	var renumbered []spool.Item
	for seq, queues := range queuesOf {
		// Commands name a message by queue and ID, so only messages of one queue can be confused.
		if shifted || slices.ContainsFunc(queues, func(q spool.QueueName) bool { return count[q] > 1 }) {
			for _, queue := range queues {
				rules.seqMap[seq] = spareSeqBase + seq
				renumbered = append(renumbered, spool.Item{Queue: queue, ID: mail.NewID(p.Index, spareSeqBase+seq)})
			}
		}
	}
	return rules, renumbered, nil
}

// planBodies gives the staged bodies that begin in an entry the IDs by which later entries name them.
// It reports whether there is a sign that the entry's IDs have shifted.
func (s *Salvage) planBodies(index uint64, cmds []Command, replies []Reply, rules *replayRules) (shifted bool) {
	var started []int
	shifted = rules.waived
	for i, reply := range replies {
		if staged, ok := reply.Value.(spool.StageResult); ok && LogIndexOf(staged.Body) == index {
			started = append(started, seqOf(staged.Body))
		}
		if rules.afterSkip && cmds[i].kind == KindOf(spool.Stage{}) {
			continue // see skippedReply
		}
		out, enqueued := reply.Value.(spool.EnqueueResult)
		takesIDs := cmds[i].storesMail() || cmds[i].has(copiesMail)
		failed := reply.Err != nil && takesIDs
		rejected := enqueued && out.ID == 0 && len(out.Targets) > 0
		shifted = shifted || failed || rejected || rules.skipped[i] != nil
	}
	if len(started) == 0 {
		return shifted
	}
	referenced := slices.Sorted(maps.Keys(s.bodyRefs[index]))
	shifted = shifted || slices.ContainsFunc(referenced, func(seq int) bool { return !slices.Contains(started, seq) })
	for i, seq := range started {
		switch {
		case len(referenced) == len(started):
			rules.seqMap[seq] = referenced[i]
		case shifted && seq < spareSeqBase: // it is unknown which of the bodies later entries refer to
			rules.seqMap[seq] = spareSeqBase + seq
		}
	}
	return shifted
}

// indexReferences reads the log after entry index, at its first call. It fills namedEntries with the entries whose IDs
// are referred to, and bodyRefs with the original sequence numbers of the staged bodies among those IDs.
func (s *Salvage) indexReferences(index uint64) {
	if s.bodyRefs != nil {
		return
	}
	s.bodyRefs = map[uint64]map[int]bool{}
	s.namedEntries = map[uint64]bool{}
	for i := index + 1; i <= s.LastEntry; i++ {
		_, entry, _ := s.Entry(i)
		_, cmds, _ := decodeEntry(entry)
		for _, c := range cmds {
			eachPart(reflect.ValueOf(c.decodePayload()), func(part any) {
				if id, ok := part.(mail.ID); ok {
					s.namedEntries[LogIndexOf(id)] = true
				}
				if id, _ := bodyOf(part); id != 0 {
					if s.bodyRefs[LogIndexOf(id)] == nil {
						s.bodyRefs[LogIndexOf(id)] = map[int]bool{}
					}
					s.bodyRefs[LogIndexOf(id)][seqOf(id)] = true
				}
			})
		}
	}
}

// eachPart calls visit for a payload and each value in it. It uses reflection, because the few types that refer to
// messages and bodies are nested in many commands.
func eachPart(v reflect.Value, visit func(part any)) {
	if v.IsValid() && v.CanInterface() {
		visit(v.Interface())
	}
	switch v.Kind() {
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			eachPart(v.Index(i), visit)
		}
	case reflect.Pointer:
		eachPart(v.Elem(), visit)
	case reflect.Struct:
		for _, field := range v.Fields() {
			eachPart(field, visit)
		}
	}
}

// bodyOf returns the staged body that a part of a payload refers to, or 0. If the part is a message, it also returns
// the size of its body in bytes.
func bodyOf(part any) (staged spool.BodyID, size int64) {
	switch part := part.(type) {
	case spool.Stage:
		return part.Body, 0
	case spool.Enqueue:
		return part.Staged, part.Size
	case folders.Append:
		return part.Staged, part.Size
	case spool.RestoredMessage:
		return part.Staged, part.Message.BodySize()
	case catalog.StagedCopy:
		return part.Body, 0
	}
	return 0, 0
}

// holdRenumbered reports the renumbered messages and holds the ones awaiting delivery, because a hold in a later
// entry uses the original ID and would miss them.
func (s *Salvage) holdRenumbered(items []spool.Item) error {
	tx := s.begin(s.Machine.Now())
	for _, it := range items {
		msg, ok, err := spool.Reader{R: s.Tx}.Message(it.Queue, it.ID)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		f := spool.Finding{Kind: spool.FindingCheck, ID: it.ID.String(), Queue: it.Queue,
			Text: "its original ID is uncertain, so it has a new one; it may have been rejected, delivered, held or removed already"}
		if it.Queue.IsPushed() && (msg.Hold == nil || msg.Hold.Until != 0) {
			f.Kind = spool.FindingHeld
			if err := tx.HoldEnqueued(&msg, &spool.Hold{By: "salvage", Reason: f.Text, At: tx.Now}); err != nil {
				return err
			}
		}
		s.Report(f)
	}
	return nil
}
