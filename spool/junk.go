package spool

import "strings"

// JunkParam is the last parameter of the filter's summary header if a mailbox is to file the message in Junk.
const JunkParam = "junk=on"

// IsJunk reports whether the filter has marked m for the Junk folder.
func (m *Message) IsJunk() bool {
	return strings.HasSuffix(filterParams(m.PrependHeaders), "; "+JunkParam+";")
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
