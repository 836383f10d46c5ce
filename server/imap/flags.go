package imap

import (
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"

	"bsmtpd/spool/folders"
)

// flagRecent is never set on a message. Maintaining it would cost a Raft command whenever a folder is opened, and
// RFC 9051 has dropped it.
const flagRecent = `\Recent`

// systemFlags returns the IMAP system flags in the bit order of folders.Flags.
func systemFlags() []imap.Flag {
	return []imap.Flag{imap.FlagSeen, imap.FlagAnswered, imap.FlagFlagged, imap.FlagDeleted, imap.FlagDraft}
}

// parseFlags validates flags from a client and converts them to a FlagSet.
func parseFlags(flags []imap.Flag) (m folders.FlagSet, err error) {
	for _, f := range flags {
		switch i := slices.Index(systemFlags(), f); {
		case i >= 0:
			m.Flags |= 1 << i
		case strings.EqualFold(string(f), flagRecent): // ignored; clients send it when copying from another server
		case f[0] == '\\':
			return m, bad("unknown flag %s", f)
		case len(m.Keywords) > folders.MaxKeywords:
			return m, no(imap.ResponseCodeLimit, "too many keywords; the limit is %d per message", folders.MaxKeywords)
		case !m.HasKeyword(string(f)):
			m.Keywords = append(m.Keywords, string(f))
		}
	}
	return m, nil
}

func hasFlag(m *folders.FlagSet, f imap.Flag) bool {
	if i := slices.Index(systemFlags(), f); i >= 0 {
		return m.Flags&(1<<i) != 0
	}
	return m.HasKeyword(string(f))
}

func flagsOf(m folders.FlagSet) (all []imap.Flag) {
	for i, f := range systemFlags() {
		if m.Flags&(1<<i) != 0 {
			all = append(all, f)
		}
	}
	for _, k := range m.Keywords {
		all = append(all, imap.Flag(k))
	}
	return all
}

// flags returns the folder's flag lists for the FLAGS and PERMANENTFLAGS responses.
func (v *view) flags() (all, permanent []imap.Flag) {
	all = flagsOf(folders.FlagSet{Flags: ^folders.Flags(0), Keywords: v.keywords})
	if v.readOnly {
		return all, nil
	}
	return all, append(slices.Clone(all), imap.FlagWildcard)
}

// announceKeywords sends updated FLAGS and PERMANENTFLAGS responses if any keyword is new to the client. It must
// precede a response that uses the keywords.
func (s *session) announceKeywords(keywords []string) {
	v, known := s.view, len(s.view.keywords)
	for _, k := range keywords {
		if m := (folders.FlagSet{Keywords: v.keywords}); !m.HasKeyword(k) && len(v.keywords) < maxKeywords {
			v.keywords = append(v.keywords, k)
		}
	}
	if len(v.keywords) > known {
		all, permanent := v.flags()
		s.writeLine("* FLAGS (%s)", joinFlags(all))
		s.writeLine("* OK [PERMANENTFLAGS (%s)] flags permitted", joinFlags(permanent))
	}
}

func joinFlags(flags []imap.Flag) string {
	names := make([]string, len(flags))
	for i, f := range flags {
		names[i] = string(f)
	}
	return strings.Join(names, " ")
}

func (s *session) sendFlags(i int, e *folders.Entry) {
	s.announceKeywords(e.FlagSet.Keywords)
	s.view.slots[i].flags = digestOf(e.FlagSet)
	s.writeLine("* %d FETCH (UID %d FLAGS (%s))", i+1, e.UID, joinFlags(flagsOf(e.FlagSet)))
}

func (s backend) Store(_ *imapserver.FetchWriter, set imap.NumSet, flags *imap.StoreFlags, _ *imap.StoreOptions) error {
	v, op := s.view, folders.FlagsSet
	switch flags.Op {
	case imap.StoreFlagsAdd:
		op = folders.FlagsAdd
	case imap.StoreFlagsDel:
		op = folders.FlagsClear
	}
	ranges, err := v.resolve(set)
	if err != nil {
		return err
	}
	flagSet, err := parseFlags(flags.Flags)
	if err != nil {
		return err
	}
	if v.readOnly {
		return errReadOnly()
	}
	if flags.Silent { // suppress updates for this change, but not for changes by other sessions
		for i, e := range s.entries(ranges, &err) {
			if e != nil && digestOf(e.FlagSet) == v.slots[i].flags {
				v.slots[i].flags = digestOf(e.FlagSet.With(op, flagSet))
			}
		}
	}
	if err == nil {
		err = s.mailbox.StoreFlags(s.ctx, v.ref(), v.uids(ranges), op, flagSet)
	}
	if v.needsResync = v.needsResync || err != nil; err != nil || flags.Silent {
		return s.toIMAPError(err)
	}
	missing := false
	for i, e := range s.entries(ranges, &err) {
		if missing = missing || e == nil; e != nil {
			s.sendFlags(i, e)
		}
	}
	return s.checkExpunged(err, missing, set)
}

func errReadOnly() error { return no("READ-ONLY", "folder is open read-only") }

// checkExpunged returns the result of a command whose messages may have been expunged. A UID command succeeds,
// because EXPUNGE responses can be sent immediately. That is not allowed with sequence numbers, so the client gets
// the remaining messages and NO (RFC 2180 sections 4.1.2 and 4.2.3). The response text is taken from the RFC
// because clients match on it.
func (s *session) checkExpunged(err error, missing bool, set imap.NumSet) error {
	if _, bySequence := set.(imap.SeqSet); err == nil && missing && bySequence {
		return no("EXPUNGEISSUED", "some of the requested messages no longer exist")
	}
	return s.toIMAPError(err)
}
