package machine

import (
	"maps"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The commands of a log entry take consecutive IDs. If one has another result on a damaged state than
// originally, the following IDs shift, and later entries name the wrong message or body. The log does not
// record results, so a salvage gives each message that could be confused an ID that no later entry names.

// unnamedPlaces is the offset of those IDs within their entry.
const unnamedPlaces = (mail.MaxPlace + 1) / 2

// replayRules change how a salvage applies an entry to a damaged state. With them, quotas are not enforced.
type replayRules struct {
	places map[int]int // the replacement for each place that an ID must not have
	used   int         // number of IDs that the entry has taken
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
func (s *Salvage) mayDiffer() bool {
	return s.EntriesLost || slices.ContainsFunc(s.Gaps, func(gap kv.Gap) bool {
		e, ok := ExpendableIn(gap.Range)
		return !ok || !e.Isolated
	})
}

// planIDs applies an entry to a copy of the state. It returns the rules for applying it safely, and the
// messages that get another ID by them.
func (s *Salvage) planIDs(p Position, entry []byte, all []Command) (*replayRules, []spool.Item, error) {
	rules := &replayRules{places: map[int]int{}}
	if len(all) < 2 {
		return rules, nil, nil
	}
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
		if queuesOf[place], err = (spool.Reader{R: over}).Where(mail.NewID(p.Index, place)); err != nil {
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

// planBodies gives the staged bodies that begin in an entry the IDs by which later chunks name them.
// It reports whether there is a sign that the entry's IDs have shifted.
func (s *Salvage) planBodies(index uint64, all []Command, replies []Reply, rules *replayRules) (shifted bool) {
	var begun []int
	for i, reply := range replies {
		out, enqueued := reply.Value.(spool.Enqueued)
		shifted = shifted || reply.Err != nil && all[i].storesMail() || enqueued && out.ID == 0 && len(out.Targets) > 0
		if staged, ok := reply.Value.(spool.Staged); ok && IndexOf(staged.Body) == index {
			begun = append(begun, placeOf(staged.Body))
		}
	}
	if len(begun) == 0 {
		return shifted
	}
	named := slices.Sorted(maps.Keys(s.continuedBodies(index)))
	shifted = shifted || slices.ContainsFunc(named, func(place int) bool { return !slices.Contains(begun, place) })
	for i, place := range begun {
		switch {
		case len(named) == len(begun):
			rules.places[place] = named[i]
		case shifted && len(named) > 0 && place < unnamedPlaces: // it is unknown which of them were continued
			rules.places[place] = unnamedPlaces + place
		}
	}
	return shifted
}

// continuedBodies returns the original places of an entry's staged bodies that have a second chunk in the log.
// The first call reads the rest of the log.
func (s *Salvage) continuedBodies(index uint64) map[int]bool {
	if s.continued != nil {
		return s.continued[index]
	}
	s.continued = map[uint64]map[int]bool{}
	for i := index + 1; i <= s.LastEntry; i++ {
		_, entry, _ := s.Entry(i)
		_, commands, _ := decode(entry)
		for _, c := range commands {
			var stage spool.Stage
			if c.kind != KindOf(stage) || kv.Decode(c.fields, &stage) != nil || stage.Body == 0 {
				continue
			}
			first := IndexOf(stage.Body)
			if s.continued[first] == nil {
				s.continued[first] = map[int]bool{}
			}
			s.continued[first][placeOf(stage.Body)] = true
		}
	}
	return s.continued[index]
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
			Text: "its original ID is uncertain, so it has a new one; it may have been delivered, held or removed already"}
		if it.Queue.Pushed() && msg.Hold == nil {
			f.Kind = spool.FindingHeld
			if err := mv.HoldEntered(&msg, &spool.Hold{By: "salvage", Reason: f.Text, At: mv.Now}); err != nil {
				return err
			}
		}
		s.Report(f)
	}
	return nil
}
