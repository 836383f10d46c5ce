package relay

import (
	"encoding/binary"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A server has many unknown recipients if at least MinUnknownRecipients of one day's recipients do not exist, and
// they make up MinUnknownPercent of them. A mailing list with some stale addresses stays below that rate, and a
// bought or guessed one does not.
const (
	MinUnknownRecipients = 20
	MinUnknownPercent    = 20
)

// MaxFailureBatch is the maximum number of failures in one RecordFailures command.
const MaxFailureBatch = 1000

// Failure is a remote server's rejection of one recipient of a customer's message.
type Failure struct {
	Client    Client          `cbor:"1,keyasint"`
	Kind      AbuseKind       `cbor:"2,keyasint"` // UnknownRecipients or RejectedAsSpam
	Recipient CorrespondentID `cbor:"3,keyasint"`
	Arrived   mail.Time       `cbor:"4,keyasint"` // when the message was submitted
}

// RecordFailures is the command that stores the delivery failures that a node has collected. Unknown recipients
// become evidence if there are many. A recipient that rejected its first message as spam does not become a
// correspondent; RecordAbuse stores the evidence of that rejection.
type RecordFailures struct {
	Failures          []Failure   `cbor:"1,keyasint"`
	Thresholds        []Threshold `cbor:"2,keyasint,omitempty"`
	MinUnknown        int         `cbor:"3,keyasint,omitempty"` // the proposer's MinUnknownRecipients
	MinUnknownPercent int         `cbor:"4,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (RecordFailures) Result() (_ []StatusChange) { return }

// Apply stores the failures and returns the resulting status changes. A failure has no effect unless its server's
// mail was charged, so it creates no records for a removed account.
func (c RecordFailures) Apply(tx kv.Tx, now mail.Time) (changes []StatusChange, err error) {
	if len(c.Failures) > MaxFailureBatch {
		return nil, mail.Failf(mail.Invalid, "too many delivery failures in one command: %d (limit %d)", len(c.Failures), MaxFailureBatch)
	}
	for _, f := range c.Failures {
		var change *StatusChange
		switch f.Kind {
		case RejectedAsSpam:
			err = forgetCorrespondent(tx, f.Client, f.Recipient, f.Arrived)
		case UnknownRecipients:
			change, err = c.countUnknown(tx, now, f)
		}
		if err != nil {
			return nil, err
		}
		if change != nil {
			changes = append(changes, *change)
		}
	}
	return changes, nil
}

// countUnknown counts an unknown recipient for the day on which its message was submitted, so that the rate does not
// depend on the order or delay of deliveries. It returns the status change, or nil if there is none.
func (c RecordFailures) countUnknown(tx kv.Tx, now mail.Time, f Failure) (*StatusChange, error) {
	submitted, err := readDailyRecipients(tx, f.Client, now)
	date := dayOf(f.Arrived)
	if err != nil || submitted.on(date) == 0 {
		return nil, err
	}
	key := clientKey(unknownRecipientsPrefix, f.Client)
	days, err := unknownRecipientsTable.GetOrZero(tx, key)
	if err != nil {
		return nil, err
	}
	unknown := &days[date%countedDays]
	if !unknown.add(date, f.Recipient) {
		return nil, nil
	}
	total := submitted.on(date)
	if err := unknownRecipientsTable.Put(tx, key, days); err != nil || unknown.Count < c.MinUnknown || unknown.Count*100 < total*c.MinUnknownPercent {
		return nil, err
	}
	rep, profile, err := loadReputation(tx, f.Client)
	if err != nil {
		return nil, err
	}
	var change *StatusChange
	old := rep.StatusAt(now)
	rep.Evidence = slices.DeleteFunc(rep.Evidence, func(e EvidenceRecord) bool { return e.Kind == UnknownRecipients }) // keep only the latest figures
	detail := fmt.Sprintf("%d of %d recipients on %s", unknown.Count, total, f.Arrived.Std().UTC().Format("2006-01-02"))
	if rep.applyEvidence(now, &Evidence{Client: f.Client, Kind: UnknownRecipients, Detail: detail}, 1, c.Thresholds) {
		change = &StatusChange{f.Client, old, rep.StatusAt(now), rep.Reason}
	}
	return change, putReputation(tx, rep, &profile)
}

// countedDays is the number of days for which recipients are counted: today and yesterday, in UTC.
const countedDays = 2

// maxUnknownRecipientIDs is the number of a day's unknown recipients that are remembered, so that each counts once.
const maxUnknownRecipientIDs = 200

// unknownRecipients counts the different nonexistent addresses to which a server submitted mail on one day.
type unknownRecipients struct {
	Day   uint16            `cbor:"1,keyasint,omitempty"`
	Count int               `cbor:"2,keyasint,omitempty"`
	IDs   []CorrespondentID `cbor:"3,keyasint,omitempty"`
}

// unknownRecipientsTable holds each server's counts, indexed by day % countedDays. It treats a damaged record as absent.
var unknownRecipientsTable = kv.Table[[countedDays]unknownRecipients]{Prefix: unknownRecipientsPrefix}

// add counts a recipient, and reports whether it is new for that date.
func (u *unknownRecipients) add(date uint16, id CorrespondentID) bool {
	if u.Day != date {
		*u = unknownRecipients{Day: date}
	}
	if slices.Contains(u.IDs, id) {
		return false
	}
	if u.Count++; len(u.IDs) < maxUnknownRecipientIDs {
		u.IDs = append(u.IDs, id)
	}
	return true
}

// dailyRecipients counts the recipients that a server has submitted. It is written for every message, so it uses
// fixed-width integers.
type dailyRecipients struct {
	today  uint16
	counts [countedDays]uint32 // today first
}

const dailyRecipientsBytes = 2 + 4*countedDays

func readDailyRecipients(r kv.Reader, c Client, now mail.Time) (dailyRecipients, error) {
	d := dailyRecipients{today: dayOf(now)}
	row, err := r.Get(clientKey(dailyRecipientsPrefix, c))
	if len(row) != dailyRecipientsBytes {
		return d, err
	}
	age := int(d.today - binary.BigEndian.Uint16(row))
	for i := 0; age+i < countedDays; i++ {
		d.counts[age+i] = binary.BigEndian.Uint32(row[2+4*i:])
	}
	return d, err
}

// on returns the count for a date, or 0 if that date is no longer counted.
func (d *dailyRecipients) on(date uint16) int {
	if age := d.today - date; age < countedDays {
		return int(d.counts[age])
	}
	return 0
}

// countRecipients adds n recipients to a server's count for today.
func countRecipients(tx kv.Tx, c Client, now mail.Time, n int) error {
	d, err := readDailyRecipients(tx, c, now)
	if err != nil {
		return err
	}
	d.counts[0] += uint32(n)
	row := binary.BigEndian.AppendUint16(make([]byte, 0, dailyRecipientsBytes), d.today)
	for _, count := range d.counts {
		row = binary.BigEndian.AppendUint32(row, count)
	}
	return tx.Set(clientKey(dailyRecipientsPrefix, c), row)
}
