package plan

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"math/bits"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// Exchange and some other servers verify recipients only after DATA, and reject the whole message if one recipient
// is unknown. After such a late rejection, the message stays queued for all recipients. Later attempts send it to
// batches of recipients until every valid recipient has received it. See doc/design/delivery.md.

// MaxTries is the number of late rejections after which a message is no longer split for a server that accepts nothing.
const MaxTries = 6

// MaxSplitTransmissions is the number of copies of a message after which a late rejection applies to all recipients
// in the batch. By then few of them are likely to exist, and each further batch costs a full transmission.
const MaxSplitTransmissions = 300

// nextLateCount returns the recipient's number of late rejections after this attempt. Beyond MaxTries, only attempts with
// several batches count, because only they use up the MaxSplitTransmissions allowed for finding the unknown user.
func (o *outcome) nextLateCount() int {
	n := o.earlier.Deferral.LateRejections
	if o.job.batches <= 1 && n >= MaxTries {
		return n
	}
	return min(n+1, MaxSplitTransmissions)
}

// isAmbiguous reports whether a late rejection may have been caused by another recipient of the same transaction. It returns
// false once the limits on splitting and retrying are reached.
func (a *Attempt) isAmbiguous(o *outcome) bool {
	if !o.verdict.isGroup || !a.isLateRejection(o) {
		return false
	}
	n := o.earlier.Deferral.LateRejections
	if o.job.batches == 0 && n >= MaxTries { // splitting was inconclusive and has stopped
		return o.verdict.At.Sub(o.verdict.record.First) < rejection.MaxWait
	}
	return n*max(1, o.job.batches) < MaxSplitTransmissions
}

// isLateRejection reports whether a customer's server rejected the message after DATA because of one of its recipients.
func (a *Attempt) isLateRejection(o *outcome) bool {
	return o.Stage == replyclass.EndOfData && a.Policy.HasUsers && o.IsPerRecipient()
}

// splitRecipients divides recipients with a late rejection into small batches, because another recipient may have caused the
// rejection. Each batch gets its own transaction. The other recipients are returned in rest, and are sent together as usual.
func (a *Attempt) splitRecipients(j *Job) (rest []spool.Recipient, batches [][]spool.Recipient) {
	refused := func(r spool.Recipient) bool { return r.Deferral.LateRejections > 0 }
	if len(j.To) < 2 || !slices.ContainsFunc(j.To, refused) {
		return j.To, nil
	}
	var suspects, waiting []spool.Recipient
	rejections := 0
	for _, r := range j.To {
		switch n := r.Deferral.LateRejections; {
		case n >= MaxTries && a.awaitsUsers(r):
			waiting = append(waiting, r)
		case n > 0:
			suspects, rejections = append(suspects, r), max(rejections, n)
		default:
			rest = append(rest, r)
		}
	}
	batches = makeBatches(suspects, j.Msg.Attempts)
	// A success on another route of the queue is enough to continue splitting, but not to trust the server's rejections.
	isProven := a.HasUsers() || a.isProven()
	worksElsewhere := a.hasSucceeded() && a.Problem == nil
	hasHadTries := rejections >= MaxTries && !worksElsewhere
	isUsedUp := hasHadTries || rejections*len(batches) >= MaxSplitTransmissions
	if isUsedUp && !isProven {
		return j.To, nil // extra copies are wasted on a server that accepts nothing
	}
	if len(waiting) > 0 { // one recipient per attempt is enough to notice when the server has its users
		batches = append(batches, makeBatches(waiting, j.Msg.Attempts)[0])
	}
	return rest, batches
}

// awaitsUsers reports whether the server has accepted no user of a recipient's domain since its first rejection, and the
// recipient can still wait for that.
func (a *Attempt) awaitsUsers(r spool.Recipient) bool {
	first := r.Deferral.Rejection.First
	return a.stillCounts(r) && a.now.Sub(first) < rejection.MaxWait && a.history(r.Address).LastAt < first
}

// makeBatches divides recipients into a logarithmic number of batches, shuffled differently for each attempt. About
// half of the batches have a single recipient. The reply to such a batch is unambiguous, so the search ends however
// many recipients are unknown.
func makeBatches(to []spool.Recipient, attempt int) (batches [][]spool.Recipient) {
	n := bits.Len(uint(len(to))) + 1
	singles := len(to)
	if singles > n {
		singles = n / 2
	}
	to = slices.Clone(to)
	slices.SortStableFunc(to, func(a, b spool.Recipient) int {
		return cmp.Compare(shuffleKey(a.Address, attempt), shuffleKey(b.Address, attempt))
	})
	for i := range singles {
		batches = append(batches, to[i:i+1:i+1])
	}
	if to = to[singles:]; len(to) > 0 {
		size := min((len(to)+n-singles-1)/(n-singles), maxJobRecipients)
		batches = slices.AppendSeq(batches, slices.Chunk(to, size))
	}
	return batches
}

// shuffleKey returns a pseudorandom sort key for an address in the given attempt.
func shuffleKey(a mail.Address, attempt int) string {
	sum := sha256.Sum256(fmt.Append(nil, a, attempt))
	return string(sum[:])
}
