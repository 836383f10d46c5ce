package folders_test

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func marks(flags folders.Flags, keywords ...string) folders.Marks {
	return folders.Marks{Flags: flags, Keywords: keywords}
}

// flag changes the flags and keywords of UID 1 in INBOX.
func (f *fixture) flag(how folders.How, m folders.Marks) error {
	f.t.Helper()
	return f.run(folders.Flag{Some: f.selection("INBOX", 1), How: how, Marks: m}.Apply)
}

func TestFlag(t *testing.T) {
	for _, tc := range []struct {
		name         string
		how          folders.How
		change, want folders.Marks
		unseen       int64
	}{
		{"add", folders.Add, marks(folders.Draft, "WORK", "New"), marks(folders.Seen|folders.Flagged|folders.Draft, "Work", "Todo", "New"), 1},
		{"clear", folders.Clear, marks(folders.Seen|folders.Draft, "work"), marks(folders.Flagged, "Todo"), 2},
		{"set", folders.Set, marks(folders.Answered, "New"), marks(folders.Answered, "New"), 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture(t)
			f.fillInbox(2)
			f.check(f.flag(folders.Set, marks(folders.Seen|folders.Flagged, "Work", "Todo")))
			f.check(f.flag(tc.how, tc.change))
			got := f.entry("INBOX", 1).Marks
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
	before := f.folder("INBOX").Changes
	f.addFlags("INBOX", folders.Seen, 1)
	if got := f.folder("INBOX").Changes; got != before || f.hasEffect(spool.EffectFolders) {
		t.Errorf("Changes = %d, effects %+v; want %d and none", got, f.effects, before)
	}
}

func TestFlagValidatesInput(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	longest := strings.Repeat("k", folders.MaxKeywordBytes)
	for _, keyword := range []string{"", "a b", `\Seen`, "a(b", `a"b`, "a\r\n", "größe", longest + "k"} {
		wantKind(t, fmt.Sprintf("keyword %q", keyword), f.flag(folders.Add, marks(0, keyword)), mail.Invalid)
	}
	for _, how := range []folders.How{0, folders.Clear + 1} {
		wantKind(t, fmt.Sprintf("operation %d", how), f.flag(how, marks(folders.Seen)), mail.Invalid)
	}
	f.check(f.flag(folders.Add, marks(0, "$Forwarded", longest)))
	wantSlice(t, "folder keywords", f.folder("INBOX").Keywords, "$Forwarded", longest)
}

func TestKeywordLimitCountsExistingKeywords(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	for i := range folders.MaxKeywords {
		f.check(f.flag(folders.Add, marks(0, fmt.Sprint("k", i))))
	}
	wantKind(t, "one more keyword", f.flag(folders.Add, marks(0, "extra")), mail.Limit)
}
