package folders

import (
	"slices"
	"strings"
)

// systemFlagNames returns the IMAP names of the system flags, in the order of their bits.
func systemFlagNames() []string {
	return []string{`\Seen`, `\Answered`, `\Flagged`, `\Deleted`, `\Draft`}
}

// Names returns the IMAP names of the system flags in s, followed by its keywords.
func (s FlagSet) Names() (names []string) {
	for i, name := range systemFlagNames() {
		if s.Flags&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return append(names, s.Keywords...)
}

// ParseFlags is the inverse of FlagSet.Names. It returns an error for an invalid keyword, or for too many.
func ParseFlags(names []string) (s FlagSet, err error) {
	for _, name := range names {
		if i := keywordIndex(systemFlagNames(), name); i >= 0 {
			s.Flags |= 1 << i
		} else if len(s.Keywords) <= MaxKeywords && !s.HasKeyword(name) {
			s.Keywords = append(s.Keywords, name)
		}
	}
	return s, s.validate()
}

// Equal reports whether s and other have the same flags and keywords, in any order.
func (s FlagSet) Equal(other FlagSet) bool {
	return s.Flags == other.Flags && len(s.Keywords) == len(other.Keywords) &&
		!slices.ContainsFunc(s.Keywords, func(k string) bool { return !other.HasKeyword(k) })
}

// IsKeyword reports whether k is an IMAP atom of at most MaxKeywordBytes.
func IsKeyword(k string) bool {
	isSpecial := func(r rune) bool { return r <= ' ' || r >= 0x7f || strings.ContainsRune(`(){%*"\]`, r) }
	return k != "" && len(k) <= MaxKeywordBytes && !strings.ContainsFunc(k, isSpecial)
}
