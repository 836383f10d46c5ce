package relay

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A server has many complaints if at least MinComplaints concern the mail of one day, and they make up
// MinComplaintsPerMille of that day's recipients. Every large newsletter gets some complaints.
const (
	MinComplaints         = 10
	MinComplaintsPerMille = 3
)

// MaxComplaintAge is how long after a message's submission a complaint about it is recorded.
const MaxComplaintAge = 7 * day

// maxComplaints is the number of a server's complaints that are remembered. Those about the oldest mail are dropped
// first.
const maxComplaints = 2000

// RecordComplaint is the command that stores a feedback loop complaint about a customer's message.
type RecordComplaint struct {
	Message     FeedbackID `cbor:"1,keyasint"`
	Detail      string     `cbor:"2,keyasint,omitempty"` // the reporter and the Message-ID
	Min         int        `cbor:"3,keyasint,omitempty"` // the proposer's MinComplaints
	MinPerMille int        `cbor:"4,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (RecordComplaint) Result() (_ []StatusChange) { return }

// complaint identifies the message of a recorded complaint.
type complaint struct {
	Submitted  mail.Time       `cbor:"1,keyasint"`
	Recipients CorrespondentID `cbor:"2,keyasint"`
}

// complaintsTable holds each server's complaints, ordered by Submitted. It treats a damaged record as absent.
var complaintsTable = kv.Table[[]complaint]{Prefix: complaintPrefix}

// Apply stores the complaint and returns the resulting status change, if any. All of one day's messages to the same
// recipients count once, so neither a replayed report nor one hostile recipient adds up. Apply fails with mail.Exists
// for such a repetition, and with mail.NotFound after MaxComplaintAge. The caller must have checked the account.
func (c RecordComplaint) Apply(tx kv.Tx, now mail.Time) (changes []StatusChange, err error) {
	client := c.Message.Client
	all, err := c.remember(tx, now)
	if err != nil {
		return nil, err
	}
	rep, profile, err := loadReputation(tx, client)
	if err != nil {
		return nil, err
	}
	submitted, err := readDailyRecipients(tx, client, now)
	if err != nil {
		return nil, err
	}
	date, count := dayOf(c.Message.Submitted), 0
	for _, o := range all {
		pardoned := rep.Status == Safe && o.Submitted <= rep.Since // an operator has marked the server safe since
		if dayOf(o.Submitted) == date && !pardoned {
			count++
		}
	}
	// Fewer complaints are only shown. They must not prolong a restriction either.
	if total := submitted.on(date); total > 0 && count >= c.Min && (count*1000 >= total*c.MinPerMille || count >= maxComplaints/countedDays) {
		old := rep.StatusAt(now)
		if rep.applyEvidence(now, &Evidence{Client: client, Kind: Complaint}, 1, []Threshold{{Complaint, 1, day, Suspect}}) {
			rep.Reason = fmt.Sprintf("%s: %d of %d recipients on %s", Complaint, count, total, c.Message.Submitted.Std().UTC().Format("2006-01-02"))
			changes = []StatusChange{{client, old, Suspect, rep.Reason}}
		}
	}
	// Complaints share one record, so that they cannot displace other evidence.
	rep.Evidence = slices.DeleteFunc(rep.Evidence, func(e EvidenceRecord) bool { return e.Kind == Complaint })
	rep.recordEvidence(now, Complaint, mail.Shorten(c.Detail, maxDetailBytes, ""), len(all))
	return changes, putReputation(tx, rep, &profile)
}

// remember adds the complaint to those of its server, and returns them all.
func (c RecordComplaint) remember(tx kv.Tx, now mail.Time) ([]complaint, error) {
	added := complaint{c.Message.Submitted, c.Message.Recipients}
	isExpired := func(o complaint) bool { return now.Sub(o.Submitted) > MaxComplaintAge }
	if isExpired(added) {
		return nil, mail.Fail(mail.NotFound, "the message is too old")
	}
	key := clientKey(complaintPrefix, c.Message.Client)
	all, err := complaintsTable.GetOrZero(tx, key)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(all, func(o complaint) bool {
		return o.Recipients == added.Recipients && dayOf(o.Submitted) == dayOf(added.Submitted)
	}) {
		return nil, mail.Fail(mail.Exists, "a complaint from these recipients has already been counted")
	}
	all = append(slices.DeleteFunc(all, isExpired), added)
	slices.SortStableFunc(all, func(a, b complaint) int { return cmp.Compare(a.Submitted, b.Submitted) })
	all = all[max(0, len(all)-maxComplaints):]
	return all, complaintsTable.Put(tx, key, all)
}

// Complaints returns the number of complaints that were on record when the latest one arrived, or 0 if that was
// more than MaxComplaintAge ago.
func (r *Reputation) Complaints(now mail.Time) int {
	for _, e := range r.Evidence {
		if e.Kind == Complaint && now.Sub(e.At) <= MaxComplaintAge {
			return e.Count
		}
	}
	return 0
}
