package objscan

import (
	"slices"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// maxReportedObjects limits the objects in a Report.
const maxReportedObjects = 10_000

// DamagedObject is a missing or corrupt object.
type DamagedObject struct {
	Name     string
	Reason   string
	Chunks   int // the unreadable ones
	Messages []lostmail.Message

	IsMissing bool // otherwise it is corrupt
}

// Report lists damaged objects and the messages that they affect. Call Add for each Finding, and then FindMessages.
type Report struct {
	Objects      []DamagedObject
	MoreObjects  int // that are not listed
	Messages     int // listed; one that is in several objects counts once
	MoreMessages int // about how many are not listed

	objectsOf map[body.ID][]int // positions in Objects
}

// Add adds a pack to the report, if it is damaged.
func (r *Report) Add(f Finding) {
	if len(f.Damaged) == 0 {
		return
	}
	position := len(r.Objects)
	if position < maxReportedObjects {
		o := DamagedObject{Name: ObjectName(f.Pack), Reason: f.Reason, IsMissing: f.IsMissing, Chunks: len(f.Damaged)}
		r.Objects = append(r.Objects, o)
	} else {
		r.MoreObjects++
	}
	if r.objectsOf == nil {
		r.objectsOf = map[body.ID][]int{}
	}
	for i, c := range f.Damaged {
		switch known := r.objectsOf[c.Body]; {
		case i > 0 && f.Damaged[i-1].Body == c.Body, slices.Contains(known, position):
		case position < maxReportedObjects && (known != nil || len(r.objectsOf) < lostmail.MaxMessages):
			r.objectsOf[c.Body] = append(known, position)
		case known == nil:
			r.MoreMessages++
		}
	}
}

// Omit removes the listed objects that match. It must precede FindMessages.
func (r *Report) Omit(match func(object string) bool) {
	positions, kept := make([]int, len(r.Objects)), 0
	for i, o := range r.Objects {
		if positions[i] = -1; !match(o.Name) {
			r.Objects[kept], positions[i] = o, kept
			kept++
		}
	}
	r.Objects = r.Objects[:kept]
	objectsOf := map[body.ID][]int{}
	for id, old := range r.objectsOf {
		for _, i := range old {
			if positions[i] >= 0 {
				objectsOf[id] = append(objectsOf[id], positions[i])
			}
		}
	}
	r.objectsOf = objectsOf
}

// FindMessages sets the messages of each object, from the records of state.
func (r *Report) FindMessages(state kv.Reader) error {
	if len(r.objectsOf) == 0 {
		return nil
	}
	messages, more, err := lostmail.Find(lostmail.RecordsOf(state), func(id body.ID) bool { return r.objectsOf[id] != nil })
	r.Messages, r.MoreMessages = len(messages), r.MoreMessages+more
	for _, m := range messages {
		for _, position := range r.objectsOf[m.Body] {
			r.Objects[position].Messages = append(r.Objects[position].Messages, m)
		}
	}
	return err
}
