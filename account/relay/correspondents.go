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

// A server's recipients are remembered for two weeks, so that mail to established correspondents is not delayed
// when the server becomes suspect. Each recipient is stored as a 32-bit hash in one of the server's buckets. In a
// full bucket, a new entry replaces the most recently added one, so a spam run does not evict long-standing
// correspondents.
const (
	correspondentTTL           = 14 * 24 * time.Hour
	correspondentBuckets       = 64 // records per server
	maxCorrespondentsPerBucket = 64

	// MaxTrackedRecipients is the largest number of recipients for which a message's correspondents are checked and
	// recorded.
	MaxTrackedRecipients = 10
)

// CorrespondentID is the hash that identifies a recipient in a Submission.
type CorrespondentID uint32

// CorrespondentIDOf returns the ID of an address, ignoring case.
func CorrespondentIDOf(a mail.Address) CorrespondentID {
	h := fnv.New32a()
	h.Write([]byte(strings.ToLower(string(a))))
	return CorrespondentID(h.Sum32())
}

// correspondent is a recipient to which a server has sent mail, with the dates of the first and last message in
// days since 1970.
type correspondent struct {
	id                CorrespondentID
	firstDay, lastDay uint16
}

const correspondentBytes = 8

func dayOf(t mail.Time) uint16 { return uint16(int64(t) / (24 * hourMicros)) }

func correspondentKey(c Client, id CorrespondentID) []byte {
	return append(append(clientKey(correspondentPrefix, c), 0), byte(id%correspondentBuckets))
}

// decodeCorrespondents decodes a bucket and omits the entries not used within correspondentTTL.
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

// CheckCorrespondents reports whether all recipients are established correspondents of the server. That requires a
// first message before today or, for a suspect server, before the day on which it became suspect.
//
// updates lists the recipients whose entries must be added or refreshed. It is usually empty, which leaves little
// work for the command that stores the message.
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

// recordCorrespondent records that the server sent mail to the recipient today. It writes nothing if that is
// already recorded.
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
