package directory

import (
	"cmp"
	"iter"
	"strings"

	"bsmtpd/mail"
)

// Delimiters are the characters that separate a tag from the local part of an address, as in anna+tag (RFC 5233).
// The zero value is "+", which the state machine uses because the setting is not replicated.
type Delimiters string

// NoDelimiters disables tags.
const NoDelimiters Delimiters = "\x00"

// DelimiterCharacters are the characters that can be delimiters.
const DelimiterCharacters = "+-=_.#~"

// Setting returns the value of node.recipient_delimiter that selects d.
func (d Delimiters) Setting() string {
	return strings.TrimPrefix(string(cmp.Or(d, "+")), string(NoDelimiters))
}

// maxTags limits the lookups for an address with many delimiters.
const maxTags = 8

// Candidates yields the lowercase local part of addr, and then the same with one more tag removed each time. The
// longest comes first, because a login or address may itself contain a delimiter.
func (d Delimiters) Candidates(addr mail.Address) iter.Seq[string] {
	return func(yield func(string) bool) {
		local := strings.ToLower(mail.UnquoteLocal(addr.Local()))
		for range maxTags {
			i := strings.LastIndexAny(local, string(cmp.Or(d, "+")))
			if !yield(local) || i <= 0 {
				return
			}
			local = local[:i]
		}
		if d != "" { // all builds must apply commands alike
			yield(d.Base(addr))
		}
	}
}

// Base returns the lowercase local part of addr without any tag.
func (d Delimiters) Base(addr mail.Address) string {
	local := strings.ToLower(mail.UnquoteLocal(addr.Local()))
	if i := strings.IndexAny(local, string(cmp.Or(d, "+"))); i > 0 {
		return local[:i]
	}
	return local
}
