package relay

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// People to whom a server writes are remembered for two weeks, so that those who know each other
// do not wait when it becomes suspect (R6). Each is a number of 32 bits in one of the rows of the
// server, and each row holds so many at most. Where one is full, a newcomer takes the place of the
// latest newcomer: a night of spam does not drive out those whom the server has long written to.
const (
	correspondentTTL           = 14 * 24 * time.Hour
	correspondentBuckets       = 64 // rows of one server
	maxCorrespondentsPerBucket = 64 // people in each

	// MaxTrackedRecipients is how many recipients a message has whose sender may know them.
	MaxTrackedRecipients = 10
)

// CorrespondentID is a recipient as relay.Submission names him.
type CorrespondentID uint32

// CorrespondentIDOf is who has an address.
func CorrespondentIDOf(a mail.Address) CorrespondentID {
	h := fnv.New32a()
	h.Write([]byte(strings.ToLower(string(a))))
	return CorrespondentID(h.Sum32())
}

// correspondent is a person whom a server has written to, with the days since 1970 of the first
// message and the last.
type correspondent struct {
	id                CorrespondentID
	firstDay, lastDay uint16
}

const correspondentBytes = 8

func dayOf(t mail.Time) uint16 { return uint16(int64(t) / (24 * hourMicros)) }

func correspondentKey(c Client, id CorrespondentID) []byte {
	return append(append(clientKey(correspondentPrefix, c), 0), byte(id%correspondentBuckets))
}

// decodeCorrespondents leaves out whom the server has not written to for too long.
func decodeCorrespondents(row []byte, today uint16) []correspondent {
	bucket := make([]correspondent, 0, len(row)/correspondentBytes+1)
	for ; len(row) >= correspondentBytes; row = row[correspondentBytes:] {
		a := correspondent{CorrespondentID(binary.BigEndian.Uint32(row)), binary.BigEndian.Uint16(row[4:]), binary.BigEndian.Uint16(row[6:])}
		if int(a.lastDay)+int(correspondentTTL/(24*time.Hour)) >= int(today) {
			bucket = append(bucket, a)
		}
	}
	return bucket
}

// CheckCorrespondents reports whether a server has long written to all of these: while it is suspect, since a
// day before that. Those of them whom it is to remember are in meets; most days there are none, so
// that the command which stores the message has little to do.
func (r Reader) CheckCorrespondents(c Client, now mail.Time, to []mail.Address) (allKnown bool, updates []CorrespondentID, err error) {
	if len(to) == 0 || len(to) > MaxTrackedRecipients {
		return false, nil, nil
	}
	row, err := r.R.Get(clientKey(profilePrefix, c))
	if err != nil {
		return false, nil, err
	}
	profile, _ := decodeProfile(row)
	today, cutoffDay := dayOf(now), dayOf(now)
	if profile.status(now) == Suspect {
		cutoffDay = dayOf(profile.suspectSince)
	}
	allKnown = true
	for _, a := range to {
		id := CorrespondentIDOf(a)
		row, err := r.R.Get(correspondentKey(c, id))
		if err != nil {
			return false, nil, err
		}
		known := decodeCorrespondents(row, today)
		i := slices.IndexFunc(known, func(a correspondent) bool { return a.id == id })
		allKnown = allKnown && i >= 0 && known[i].firstDay < cutoffDay
		if i < 0 || known[i].lastDay != today {
			updates = append(updates, id)
		}
	}
	return allKnown, updates, nil
}

// recordCorrespondent remembers that a server writes to somebody. Most days there is nothing to write.
func recordCorrespondent(tx kv.Tx, c Client, id CorrespondentID, now mail.Time) error {
	key, today := correspondentKey(c, id), dayOf(now)
	row, err := tx.Get(key)
	if err != nil {
		return err
	}
	bucket := decodeCorrespondents(row, today)
	index, latest := -1, 0
	for i, a := range bucket {
		if a.id == id {
			index = i
		}
		if a.firstDay > bucket[latest].firstDay {
			latest = i
		}
	}
	switch {
	case index >= 0 && bucket[index].lastDay == today:
		return nil
	case index >= 0:
		bucket[index].lastDay = today
	case len(bucket) < maxCorrespondentsPerBucket:
		bucket = append(bucket, correspondent{id, today, today})
	default:
		bucket[latest] = correspondent{id, today, today}
	}
	row = make([]byte, 0, len(bucket)*correspondentBytes)
	for _, a := range bucket {
		row = binary.BigEndian.AppendUint32(row, uint32(a.id))
		row = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(row, a.firstDay), a.lastDay)
	}
	return tx.Set(key, row)
}
