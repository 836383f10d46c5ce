package machine

import (
	"maps"
	"reflect"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// The commands of a log entry take consecutive IDs. If one has another result on a damaged state than
// originally, the following IDs shift, and later entries name the wrong message or body. The log does not
// record results, so a salvage gives each message that could be confused an ID that no later entry names.

// unnamedPlaces is the offset of those IDs within their entry.
const unnamedPlaces = (mail.MaxPlace + 1) / 2

// replayRules change how a salvage applies an entry to a damaged state.
type replayRules struct {
	places    map[int]int              // the replacement for each place that an ID must not have
	used      int                      // number of IDs that the entry has taken
	waived    bool                     // a message was stored that would have been rejected
	undeleted map[spool.QueueName]bool // see Salvage
}

// waiveLimit reports whether a message above a quota or limit is stored anyway, because the damaged state may have
// an outdated one. r may be nil.
func (r *replayRules) waiveLimit() bool {
	if r != nil {
		r.waived = true
	}
	return r != nil
}

// apply applies a command so that a different result loses no mail. IMAP commands name messages by UID, and UIDs
// shift like IDs, so nothing is expunged, moved or marked as deleted.
func (r *replayRules) apply(mv *moves, c *Command) (any, error) {
	mv.replay = r
	mv.history.LastID = mail.NewID(IndexOf(mv.history.CommandID), mail.MaxPlace) // includes the replaced IDs
	mv.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		res, err := mv.charge(q, size)
		r.waived = r.waived || res.Refusal == spool.OverQuota
		return res, err
	}
	mv.chargeAnyway()
	switch fields := c.payload().(type) {
	case folders.Delete:
		r.undeleted[spool.InboundQueue(fields.Selection.Login, fields.Selection.Folder != folders.Waiting)] = true
		return folders.EditResult{}, nil
	case folders.Transfer:
		if fields.Move && fields.Selection.Folder != folders.Waiting {
			return folders.EditResult{}, nil
		}
		fields.Move = false // a copy takes the IDs that the move took
		return fields.Apply(&mv.Txn)
	case folders.StoreFlags:
		if fields.Op != folders.FlagsClear {
			fields.FlagSet.Flags &^= folders.Deleted
		}
		return None{}, fields.Apply(&mv.Txn)
	case folders.Append:
		if _, err := (folders.Reader{R: mv.Tx}).Folder(fields.Login, fields.Folder); mail.KindOf(err) == mail.NotFound {
			fields.Folder, r.waived = folders.Inbox, true
		}
		return fields.Apply(&mv.Txn, c.beside)
	}
	return commands[c.kind].apply(mv, c)
}

// payload returns the decoded fields of a command, or nil if they do not decode.
func (c *Command) payload() any {
	r, ok := commands[c.kind]
	if !ok {
		return nil
	}
	fields := reflect.New(r.fields)
	if kv.Decode(c.fields, fields.Interface()) != nil {
		return nil
	}
	return fields.Elem().Interface()
}

// place returns the place of an entry's next ID, given the regular one. r may be nil.
func (r *replayRules) place(regular int) int {
	if r == nil {
		return regular
	}
	r.used = regular + 1
	if other, ok := r.places[regular]; ok {
		return other
	}
	return regular
}

func placeOf(id mail.ID) int { return int(id % (mail.MaxPlace + 1)) }

// mayDiffer reports whether a command may have another result than originally.
func (s *Salvage) mayDiffer() bool { return s.EntriesLost || len(s.Gaps) > 0 }

// planIDs applies an entry to a copy of the state. It returns the rules for applying it safely, and the
// messages that get another ID by them.
func (s *Salvage) planIDs(p Position, entry []byte, all []Command) (*replayRules, []spool.Item, error) {
	rules := &replayRules{places: map[int]int{}, undeleted: s.undeleted}
	over, trial := kv.NewOverlay(s.Tx), *s.Machine
	trial.feeds, trial.fed, trial.replay = nil, map[mail.Login]bool{}, rules
	done, err := trial.Apply(over, p, entry)
	if err != nil {
		return nil, nil, err
	}
	shifted := s.planBodies(p.Index, all, done.Replies, rules)
	queuesOf := make([][]spool.QueueName, min(rules.used, unnamedPlaces))
	count := map[spool.QueueName]int{}
	for place := range queuesOf {
		if queuesOf[place], err = (spool.Reader{R: over}).QueuesContaining(mail.NewID(p.Index, place)); err != nil {
			return nil, nil, err
		}
		for _, queue := range queuesOf[place] {
			count[queue]++
		}
	}
	var moved []spool.Item
	for place, queues := range queuesOf {
		// Commands name a message by queue and ID, so only messages of one queue can be confused.
		if shifted || slices.ContainsFunc(queues, func(q spool.QueueName) bool { return count[q] > 1 }) {
			for _, queue := range queues {
				rules.places[place] = unnamedPlaces + place
				moved = append(moved, spool.Item{Queue: queue, ID: mail.NewID(p.Index, unnamedPlaces+place)})
			}
		}
	}
	return rules, moved, nil
}

// planBodies gives the staged bodies that begin in an entry the IDs by which later entries name them.
// It reports whether there is a sign that the entry's IDs have shifted.
func (s *Salvage) planBodies(index uint64, all []Command, replies []Reply, rules *replayRules) (shifted bool) {
	var begun []int
	shifted = rules.waived
	for i, reply := range replies {
		out, enqueued := reply.Value.(spool.EnqueueResult)
		takesIDs := all[i].storesMail() || all[i].kind == KindOf(folders.Transfer{})
		shifted = shifted || reply.Err != nil && takesIDs || enqueued && out.ID == 0 && len(out.Targets) > 0
		if staged, ok := reply.Value.(spool.StageResult); ok && IndexOf(staged.Body) == index {
			begun = append(begun, placeOf(staged.Body))
		}
	}
	if len(begun) == 0 {
		return shifted
	}
	named := slices.Sorted(maps.Keys(s.namedBodies(index)))
	shifted = shifted || slices.ContainsFunc(named, func(place int) bool { return !slices.Contains(begun, place) })
	for i, place := range begun {
		switch {
		case len(named) == len(begun):
			rules.places[place] = named[i]
		case shifted && place < unnamedPlaces: // it is unknown which of them later entries name
			rules.places[place] = unnamedPlaces + place
		}
	}
	return shifted
}

// namedBodies returns the original places of an entry's staged bodies that later entries name.
// The first call reads the rest of the log.
func (s *Salvage) namedBodies(index uint64) map[int]bool {
	if s.named != nil {
		return s.named[index]
	}
	s.named = map[uint64]map[int]bool{}
	for i := index + 1; i <= s.LastEntry; i++ {
		_, entry, _ := s.Entry(i)
		_, all, _ := decode(entry)
		for _, c := range all {
			eachStagedBody(reflect.ValueOf(c.payload()), func(id spool.BodyID) {
				if s.named[IndexOf(id)] == nil {
					s.named[IndexOf(id)] = map[int]bool{}
				}
				s.named[IndexOf(id)][placeOf(id)] = true
			})
		}
	}
	return s.named[index]
}

// eachStagedBody visits the staged bodies that a payload names. Many commands nest the few types that name one.
func eachStagedBody(v reflect.Value, visit func(spool.BodyID)) {
	switch v.Kind() {
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() == reflect.Struct; i++ {
			eachStagedBody(v.Index(i), visit)
		}
	case reflect.Pointer:
		eachStagedBody(v.Elem(), visit)
	case reflect.Struct:
		if !v.CanInterface() {
			return
		}
		var id spool.BodyID
		switch fields := v.Interface().(type) {
		case spool.Stage:
			id = fields.Body
		case spool.Enqueue:
			id = fields.Staged
		case folders.Append:
			id = fields.Staged
		case catalog.StagedCopy:
			id = fields.Body
		default:
			for i := range v.NumField() {
				eachStagedBody(v.Field(i), visit)
			}
		}
		if id != 0 {
			visit(id)
		}
	}
}

// holdRenumbered holds the queued messages that have got another ID, because later holds miss them too.
func (s *Salvage) holdRenumbered(items []spool.Item) error {
	mv := s.moves(s.Machine.Now())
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
			if err := mv.HoldEnqueued(&msg, &spool.Hold{By: "salvage", Reason: f.Text, At: mv.Now}); err != nil {
				return err
			}
		}
		s.Report(f)
	}
	return nil
}
