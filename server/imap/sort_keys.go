package imap

import (
	"strings"

	"golang.org/x/text/unicode/norm"

	"bsmtpd/mail/mimeparse"
)

// This file derives the values that SORT and THREAD compare from header fields.

// Limits on compared text.
const (
	maxSortFieldBytes = 4 << 10 // how much of a subject or address field is parsed
	maxSortTextBytes  = 256     // how much of the result is compared
)

// field returns the candidate's first header field with the given name, or "".
func (q *search) field(name string) string { return q.headerWith(name).Get(name) }

// arrivalDate returns the candidate's INTERNALDATE in Unix seconds.
func (q *search) arrivalDate() int64 { return q.current.Date.Std().Unix() }

// sentDate returns the candidate's Date header in Unix seconds, or else its arrival (RFC 5256 section 2.2).
func (q *search) sentDate() int64 {
	if date := dateOf(q.headerWith("date")); !date.IsZero() {
		return date.Unix()
	}
	return q.arrivalDate()
}

func truncate(s string, bytes int) string { return s[:min(len(s), bytes)] }

// casemap converts text so that its bytes compare in the i;unicode-casemap collation (RFC 5051 section 2).
func casemap(s string) string { return norm.NFKD.String(strings.ToTitle(s)) }

// sortText returns the compared form of s. It is a copy, so that the rest of the header can be freed.
func sortText(s string) string { return strings.Clone(truncate(casemap(s), maxSortTextBytes)) }

// firstAddress returns the first address or group in a header field, or the zero address.
func firstAddress(field string) address {
	if all := parseAddresses(truncate(field, maxSortFieldBytes)); len(all) > 0 {
		return all[0]
	}
	return address{}
}

// display returns the decoded display name, or else the address (RFC 5957 section 3).
func (a address) display() string {
	if name := mimeparse.DecodeWords(a.name); name != "" {
		return name
	}
	if a.host == "" || a.host == placeholderHost {
		return mimeparse.DecodeWords(a.mailbox)
	}
	return a.mailbox + "@" + a.host
}

// baseSubject returns the compared form of a Subject field, without list tags and the markers of replies and forwards
// (RFC 5256 section 2.1). isReply reports whether it had such a marker.
func baseSubject(field string) (base string, isReply bool) {
	s := collapseSpace(casemap(mimeparse.DecodeWords(truncate(field, maxSortFieldBytes))))
	for ; ; isReply = true {
		s = strings.Trim(s, " ")
		if rest, ok := strings.CutSuffix(s, "(FWD)"); ok {
			s = rest
			continue
		}
		for rest := skipSubjectTag(s); rest != "" && len(rest) < len(s); rest = skipSubjectTag(s) {
			s = rest
		}
		if rest, ok := cutReplyPrefix(s); ok {
			s = rest
		} else if strings.HasPrefix(s, "[FWD:") && strings.HasSuffix(s, "]") {
			s = s[len("[FWD:") : len(s)-1]
		} else {
			return strings.Clone(truncate(s, maxSortTextBytes)), isReply
		}
	}
}

// skipSubjectTag removes a leading tag such as "[list] ", the subj-blob of RFC 5256.
func skipSubjectTag(s string) string {
	if rest, ok := strings.CutPrefix(s, "["); ok {
		if i := strings.IndexAny(rest, "[]"); i >= 0 && rest[i] == ']' {
			return strings.TrimLeft(rest[i+1:], " ")
		}
	}
	return s
}

// cutReplyPrefix removes a prefix such as "RE:" or "FWD [2]:", the subj-refwd of RFC 5256.
func cutReplyPrefix(s string) (rest string, found bool) {
	for _, word := range []string{"RE", "FWD", "FW"} {
		if rest, ok := strings.CutPrefix(s, word); ok {
			return strings.CutPrefix(skipSubjectTag(strings.TrimLeft(rest, " ")), ":")
		}
	}
	return s, false
}

// messageIDs returns the valid message IDs in a header field, without brackets, quotes, comments and white space.
func messageIDs(field string) (ids []string) {
	_, field, _ = strings.Cut(truncate(field, maxFieldBytes), "<")
	for text := range strings.SplitSeq(field, "<") {
		id, _, closed := strings.Cut(text, ">")
		if strings.ContainsAny(id, "\"( \t") {
			var plain []byte
			for t := range tokenize(id, "") {
				if t.kind != '(' {
					plain = append(plain, t.text...)
				}
			}
			id = string(plain)
		}
		if closed && strings.Contains(id, "@") {
			ids = append(ids, id)
		}
	}
	return ids
}
