package spool

import (
	"slices"
	"strings"
)

// JunkParam is the last parameter of the filter's summary header if a mailbox is to file the message in Junk.
const JunkParam = "junk=on"

// IsJunk reports whether the filter has marked m for the Junk folder.
func (m *Message) IsJunk() bool { return hasJunkMark(m.PrependHeaders) }

// IsJunkFor reports whether the message is to be filed in the Junk folder of q.
func (ef *EnqueueFiltered) IsJunkFor(q QueueName) bool {
	i := slices.IndexFunc(ef.Enqueue.Targets, func(t Target) bool { return t.Queue == q })
	return q.IsMailbox() && i >= 0 && hasJunkMark(ef.copyFor(i).PrependHeaders)
}

func hasJunkMark(prependHeaders string) bool {
	return strings.HasSuffix(filterParams(prependHeaders), "; "+JunkParam+";")
}

// filterParams returns the line with the parameters of the filter's summary header, or "". It is part of
// PrependHeaders, so it follows the message through queues, mirrors and moves, and a release from quarantine replaces
// it. Only the first line counts, because the later ones may contain text from the sender.
func filterParams(prependHeaders string) string {
	line, _, _ := strings.Cut(prependHeaders, "\r\n")
	if !strings.HasPrefix(line, "X-Bsmtpd-Filter: ") {
		return ""
	}
	return line
}
