package session

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"math/bits"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// Exchange and others look for a recipient when they have the text, and refuse the message to all for one
// who is not there. Then it stays for all, and the next attempts give it to some of them at a time, until
// everybody has it who can. See doc/design/delivery.md.

// afterText stands before what such a server has said, in the row of each recipient: it tells people why he
// waits, and the next attempt whom it is about; and behind "after the text" how often it was so. The attempts
// at the message do not tell that: a server may have been short of room for days before.
// Older builds parse these prefixes, so they must not be reworded.
const (
	LatePrefix       = "after the text: "
	latePrefixFormat = "after the text, %d times: "
)

// MaxSplitTransmissions is after how many texts those who are refused together are given up together: then hardly
// anybody of them exists, and each costs the line a whole text.
const MaxSplitTransmissions = 300

// formatLatePrefix is what stands before a server's words when it has found out too late for the nth time.
func formatLatePrefix(n int) string {
	if n < 2 {
		return LatePrefix
	}
	return fmt.Sprintf(latePrefixFormat, n)
}

// lateRejections is how often in a row a recipient was refused behind the text.
func lateRejections(r *spool.Recipient) (n int) {
	switch {
	case !r.LastReply.Permanent():
		return 0
	case strings.HasPrefix(r.LastReply.Text, LatePrefix):
		return 1
	}
	if _, err := fmt.Sscanf(r.LastReply.Text, latePrefixFormat, &n); err != nil || n < 0 {
		return 0
	}
	return min(n, MaxSplitTransmissions)
}

// lateCount returns lateRejections of the recipient before this attempt.
func (r *refusal) lateCount() int {
	stored := r.storedRecipient()
	return lateRejections(&stored)
}

// nextLateCount returns lateRejections of the recipient after this attempt. Beyond maxTries, only attempts
// with several shares count, because only they use up the maxShared transmissions for finding the unknown user.
func (r *refusal) nextLateCount() int {
	if r.job.batches <= 1 && r.lateCount() >= MaxTries {
		return r.lateCount()
	}
	return r.lateCount() + 1
}

// isAmbiguous reports a refusal that may be meant for one of the others who were to get the message.
func (rp *refusalPolicy) isAmbiguous(r *refusal) bool {
	if !r.multiRecipient || !rp.isLateRejection(r) {
		return false
	}
	n := r.lateCount()
	if r.job.batches == 0 && n >= MaxTries { // nothing was found out by shares
		return !rp.isRetryExpired(&r.job.msg)
	}
	return n*max(1, r.job.batches) < MaxSplitTransmissions
}

// isLateRejection reports a refusal that came after the text, for one recipient or another.
func (rp *refusalPolicy) isLateRejection(r *refusal) bool {
	return r.stage == replyclass.EndOfData && rp.queue.IsAccount() && replyclass.IsPerRecipient(r.result.Reply)
}

// splitRecipients gives those recipients a message of their own, or with few others, who may have been refused it for
// somebody else. The others are one party, as always.
func (rp *refusalPolicy) splitRecipients(m *spool.Message, to []spool.Recipient) (rest []spool.Recipient, batches [][]spool.Recipient) {
	refused := func(r spool.Recipient) bool { return lateRejections(&r) > 0 }
	if !rp.queue.IsAccount() || len(to) < 2 || !slices.ContainsFunc(to, refused) {
		return to, nil
	}
	var suspects, waiting []spool.Recipient
	rejections := 0
	for _, r := range to {
		switch n := lateRejections(&r); {
		case n >= MaxTries && rp.awaitsUsers(&r):
			waiting = append(waiting, r)
		case n > 0:
			suspects, rejections = append(suspects, r), max(rejections, n)
		default:
			rest = append(rest, r)
		}
	}
	batches = makeBatches(suspects, m.Attempts)
	accepts, proven := rp.acceptsMail()
	if rejections >= MaxTries && !accepts || rejections*len(batches) >= MaxSplitTransmissions && !proven {
		return to, nil // a server that takes nothing needs no more texts than others
	}
	if len(waiting) > 0 { // one recipient per attempt is enough to notice when the server has its users
		batches = append(batches, makeBatches(waiting, m.Attempts)[0])
	}
	return rest, batches
}

// acceptsMail reports a server that takes mail; proven: its refusals are believed, too. What the queue's row knows
// may be of another route, and is good enough to go on.
func (rp *refusalPolicy) acceptsMail() (accepts, proven bool) {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	proven = st.acceptingServer != "" || st.isProven(rp.plan.successCutoff())
	return proven || st.isProven(rp.plan.routeChangedAt()), proven
}

// makeBatches parts recipients into few shares, other ones at each try. Half of these are one recipient: of him the
// answer tells, so that it comes to an end however many are not there.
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

// shuffleKey is where an address stands among others at a try.
func shuffleKey(a mail.Address, attempt int) uint64 {
	h := fnv.New64a()
	h.Write([]byte{byte(attempt), byte(attempt >> 8)})
	h.Write([]byte(a))
	x := h.Sum64()
	x ^= x >> 32 // the last letters of an address would move it too little
	x *= 0xd6e8feb86659fd93
	return x ^ x>>32
}
