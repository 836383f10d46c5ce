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
	AfterText  = "after the text: "
	afterTexts = "after the text, %d times: "
)

// MaxShared is after how many texts those who are refused together are given up together: then hardly
// anybody of them exists, and each costs the line a whole text.
const MaxShared = 300

// lateWords is what stands before a server's words when it has found out too late for the nth time.
func lateWords(n int) string {
	if n < 2 {
		return AfterText
	}
	return fmt.Sprintf(afterTexts, n)
}

// timesLate is how often in a row a recipient was refused behind the text.
func timesLate(r *spool.Recipient) (n int) {
	switch {
	case !r.LastReply.Permanent():
		return 0
	case strings.HasPrefix(r.LastReply.Text, AfterText):
		return 1
	}
	if _, err := fmt.Sscanf(r.LastReply.Text, afterTexts, &n); err != nil || n < 0 {
		return 0
	}
	return min(n, MaxShared)
}

// late returns timesLate of the recipient before this attempt.
func (r *refusal) late() int {
	stored := r.stored()
	return timesLate(&stored)
}

// lateAfter returns timesLate of the recipient after this attempt. Beyond maxTries, only attempts
// with several shares count, because only they use up the maxShared transmissions for finding the unknown user.
func (r *refusal) lateAfter() int {
	if r.job.shares <= 1 && r.late() >= MaxTries {
		return r.late()
	}
	return r.late() + 1
}

// forAnother reports a refusal that may be meant for one of the others who were to get the message.
func (rp *refusalPolicy) forAnother(d *refusal) bool {
	if !d.shared || !rp.findsLate(d) {
		return false
	}
	n := d.late()
	if d.job.shares == 0 && n >= MaxTries { // nothing was found out by shares
		return !rp.tired(&d.job.msg)
	}
	return n*max(1, d.job.shares) < MaxShared
}

// findsLate reports a refusal that came after the text, for one recipient or another.
func (rp *refusalPolicy) findsLate(d *refusal) bool {
	return d.stage == replyclass.EndOfData && rp.queue.IsAccount() && replyclass.IsPerRecipient(d.to.Reply)
}

// apart gives those recipients a message of their own, or with few others, who may have been refused it for
// somebody else. The others are one party, as always.
func (rp *refusalPolicy) apart(m *spool.Message, to []spool.Recipient) (rest []spool.Recipient, shares [][]spool.Recipient) {
	refused := func(r spool.Recipient) bool { return timesLate(&r) > 0 }
	if !rp.queue.IsAccount() || len(to) < 2 || !slices.ContainsFunc(to, refused) {
		return to, nil
	}
	var some, waiting []spool.Recipient
	times := 0
	for _, r := range to {
		switch n := timesLate(&r); {
		case n >= MaxTries && rp.awaitsUsers(&r):
			waiting = append(waiting, r)
		case n > 0:
			some, times = append(some, r), max(times, n)
		default:
			rest = append(rest, r)
		}
	}
	shares = share(some, m.Attempts)
	takes, proven := rp.takesNow()
	if times >= MaxTries && !takes || times*len(shares) >= MaxShared && !proven {
		return to, nil // a server that takes nothing needs no more texts than others
	}
	if len(waiting) > 0 { // one recipient per attempt is enough to notice when the server has its users
		shares = append(shares, share(waiting, m.Attempts)[0])
	}
	return rest, shares
}

// takesNow reports a server that takes mail; proven: its refusals are believed, too. What the queue's row knows
// may be of another route, and is good enough to go on.
func (rp *refusalPolicy) takesNow() (takes, proven bool) {
	k := &rp.serverState
	k.mu.Lock()
	defer k.mu.Unlock()
	proven = k.takes != "" || k.proven(rp.plan.since())
	return proven || k.proven(rp.plan.changed()), proven
}

// share parts recipients into few shares, other ones at each try. Half of these are one recipient: of him the
// answer tells, so that it comes to an end however many are not there.
func share(to []spool.Recipient, try int) (shares [][]spool.Recipient) {
	n := bits.Len(uint(len(to))) + 1
	alone := len(to)
	if alone > n {
		alone = n / 2
	}
	to = slices.Clone(to)
	slices.SortStableFunc(to, func(a, b spool.Recipient) int { return cmp.Compare(lot(a.Address, try), lot(b.Address, try)) })
	for i := range alone {
		shares = append(shares, to[i:i+1:i+1])
	}
	if to = to[alone:]; len(to) > 0 {
		size := min((len(to)+n-alone-1)/(n-alone), maxPerTransaction)
		shares = slices.AppendSeq(shares, slices.Chunk(to, size))
	}
	return shares
}

// lot is where an address stands among others at a try.
func lot(a mail.Address, try int) uint64 {
	h := fnv.New64a()
	h.Write([]byte{byte(try), byte(try >> 8)})
	h.Write([]byte(a))
	x := h.Sum64()
	x ^= x >> 32 // the last letters of an address would move it too little
	x *= 0xd6e8feb86659fd93
	return x ^ x>>32
}
