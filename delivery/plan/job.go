package plan

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	// maxJobRecipients is "the minimum total number of recipients that MUST be buffered" (RFC 5321 section 4.5.3.1.8).
	maxJobRecipients = 100
	// LargeMessage is the size from which a transfer matters on a slow line.
	LargeMessage = 64 << 10
)

// Job is a message with those of its recipients that go together. Neither Msg nor the elements of To are ever changed, so
// the driver can use them while it sends.
type Job struct {
	Msg *spool.Message
	To  []spool.Recipient

	IsRemote        bool // its body is in the object store
	IsAuthenticated bool // set only if a recipient was rejected at RCPT
	IsThin          bool // Msg lacks its headers and may be out of date, so the driver must read it again

	place
	isForged      bool
	isLoaded      bool
	isPrefetched  bool
	hasFailedLoad bool
	batches       int // see splitRecipients; 0 unless the job is one of them
	resends       int
	transfers     int // of its data, in this attempt

	// pending holds the deferrals of a job that is sent again. They are recorded if that does not happen.
	pending   []*outcome
	isPinned  bool      // it stays ready even if the order changes or the attempt pauses
	isRest    bool      // the server has taken only some of its recipients
	isResent  bool      // it was refused on a connection that may have reached a limit
	doubtedAt mail.Time // when it failed on an untested connection, or 0
	allowed   int       // the other connections that the route had then
	mayBounce bool      // it has rejections that count, so it needs a connection that the server has admitted

	flight
}

// flight is the state of a job on a connection.
type flight struct {
	conn   *conn // nil unless it is in flight
	sentAt mail.Time
	owned  []spool.Recipient // see own

	// These counters, as they were at the start, relate it to the failures on all connections.
	failures, failuresElsewhere, cutOffs int
}

// envelope is all that a server knows about a message at RCPT, apart from its size.
type envelope struct{ from, to mail.Address }

// IsLarge reports whether the driver must report Written for the job.
func (j *Job) IsLarge() bool { return j.Msg.Size >= LargeMessage }

func (j *Job) isUntried() bool { return !WasTried(j.To[0]) }

func (j *Job) needsTestedConn() bool { return j.doubtedAt != 0 || j.mayBounce }

// part returns a copy of j for other recipients.
func (j *Job) part(to []spool.Recipient) *Job {
	p := *j
	p.To = to
	p.pending = nil
	p.flight = flight{}
	return &p
}

// take removes and returns the recipient with an address, or nil.
func (j *Job) take(to mail.Address) *spool.Recipient {
	i := slices.IndexFunc(j.To, func(r spool.Recipient) bool { return r.Address == to })
	if i < 0 {
		return nil
	}
	r := &j.To[i]
	if i == 0 { // the usual case, which needs no copy
		j.To = j.To[1:]
	} else {
		j.To = slices.Concat(j.To[:i], j.To[i+1:])
	}
	return r
}

// takeAll removes and returns the recipients that match.
func (j *Job) takeAll(matches func(*spool.Recipient) bool) (taken []spool.Recipient) {
	var rest []spool.Recipient
	for i := range j.To {
		if matches(&j.To[i]) {
			taken = append(taken, j.To[i])
		} else {
			rest = append(rest, j.To[i])
		}
	}
	j.To = rest
	return taken
}

// takePending removes and returns the pending deferral for an address, or nil.
func (j *Job) takePending(to mail.Address) *outcome {
	i := slices.IndexFunc(j.pending, func(o *outcome) bool { return o.To == to })
	if i < 0 {
		return nil
	}
	o := j.pending[i]
	j.pending = slices.Delete(j.pending, i, i+1)
	return o
}

// WasTried reports whether a recipient has a result of its own from an earlier attempt.
func WasTried(r spool.Recipient) bool { return r.LastReply != mail.Reply{} && !r.Deferral.Skipped }
