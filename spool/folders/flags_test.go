package folders_test

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func flagSet(flags folders.Flags, keywords ...string) folders.FlagSet {
	return folders.FlagSet{Flags: flags, Keywords: keywords}
}

// storeFlags changes the flags and keywords of UID 1 in INBOX.
func (f *fixture) storeFlags(op folders.FlagOp, flags folders.FlagSet) error {
	f.t.Helper()
	return f.run(folders.StoreFlags{Selection: f.selection("INBOX", 1), Op: op, FlagSet: flags}.Apply)
}

func TestStoreFlags(t *testing.T) {
	for _, tc := range []struct {
		name         string
		op           folders.FlagOp
		change, want folders.FlagSet
		unseen       int64
	}{
		{"add", folders.FlagsAdd, flagSet(folders.Draft, "WORK", "New"), flagSet(folders.Seen|folders.Flagged|folders.Draft, "Work", "Todo", "New"), 1},
		{"clear", folders.FlagsClear, flagSet(folders.Seen|folders.Draft, "work"), flagSet(folders.Flagged, "Todo"), 2},
		{"set", folders.FlagsSet, flagSet(folders.Answered, "New"), flagSet(folders.Answered, "New"), 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture(t)
			f.fillInbox(2)
			f.check(f.storeFlags(folders.FlagsSet, flagSet(folders.Seen|folders.Flagged, "Work", "Todo")))
			f.check(f.storeFlags(tc.op, tc.change))
			got := f.entry("INBOX", 1).FlagSet
			if got.Flags != tc.want.Flags {
				t.Errorf("flags = %05b, want %05b", got.Flags, tc.want.Flags)
			}
			wantSlice(t, "keywords", got.Keywords, tc.want.Keywords...)
			if inbox := f.folder("INBOX"); inbox.Messages != 2 || inbox.Unseen != tc.unseen {
				t.Errorf("INBOX has %d messages, %d unseen; want 2, %d", inbox.Messages, inbox.Unseen, tc.unseen)
			}
		})
	}
}

func TestRedundantFlagIsNotAChange(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	f.addFlags("INBOX", folders.Seen, 1)
	before := f.folder("INBOX").ChangeSeq
	f.addFlags("INBOX", folders.Seen, 1)
	if got := f.folder("INBOX").ChangeSeq; got != before || f.hasEffect(spool.EffectFolders) {
		t.Errorf("Changes = %d, effects %+v; want %d and none", got, f.effects, before)
	}
}

func TestFlagValidatesInput(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	longest := strings.Repeat("k", folders.MaxKeywordBytes)
	for _, keyword := range []string{"", "a b", `\Seen`, "a(b", `a"b`, "a\r\n", "größe", longest + "k"} {
		wantKind(t, fmt.Sprintf("keyword %q", keyword), f.storeFlags(folders.FlagsAdd, flagSet(0, keyword)), mail.Invalid)
	}
	for _, op := range []folders.FlagOp{0, folders.FlagsClear + 1} {
		wantKind(t, fmt.Sprintf("operation %d", op), f.storeFlags(op, flagSet(folders.Seen)), mail.Invalid)
	}
	f.check(f.storeFlags(folders.FlagsAdd, flagSet(0, "$Forwarded", longest)))
	wantSlice(t, "folder keywords", f.folder("INBOX").Keywords, "$Forwarded", longest)
}

func TestKeywordLimitCountsExistingKeywords(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	for i := range folders.MaxKeywords {
		f.check(f.storeFlags(folders.FlagsAdd, flagSet(0, fmt.Sprint("k", i))))
	}
	wantKind(t, "one more keyword", f.storeFlags(folders.FlagsAdd, flagSet(0, "extra")), mail.Limit)
}
