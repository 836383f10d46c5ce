package mailfile

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail/mbox"
)

// scanInbox returns the messages of an mbox file, and the warnings about ambiguous lines.
func scanInbox(t *testing.T, file string) ([]*Message, []string) {
	t.Helper()
	l := scan(t, writeTree(t, "inbox", file), true)
	wantReports(t, l.Problems)
	return l.Folders[0].Messages, slices.DeleteFunc(l.Warnings, func(w string) bool { return !strings.Contains(w, "is taken for") })
}

func TestMboxIsSplitAtAnyFormOfFromLine(t *testing.T) {
	const message = "X-Label: a\n b\nDate: 2 Jan 2020 03:04 +0000\n\nFrom here on, text\n\n"
	inLine, inHeader := time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC), time.Date(2020, 1, 2, 3, 4, 0, 0, time.UTC)
	for line, date := range map[string]time.Time{
		"From sun Tue Dec  1 10:00:00 2026 GMT":               inLine,
		"From - Tue, 01 Dec 2026 10:00:00 GMT":                inLine,
		`From "a b"@x.example Tue, 1 Dec 2026 11:00:00 +0100`: inLine,
		"From a@x.example 2026-12-01T10:00:00Z":               inLine,
		"From  2026-12-01 11:00:00 +0100":                     inLine,
		"From - Di Dez 01 10:00:00 2026":                      inHeader,
		"From anna 1.12.26 10.00":                             inHeader,
		"From anna 2026年12月1日":                                inHeader,
		"From anna 1796119200":                                inHeader,
		"From a@x.example":                                    inHeader,
		"From Anna Bakker":                                    inHeader,
		"From - ":                                             inHeader,
		"From ":                                               inHeader,
	} {
		for _, eol := range []string{"\n", "\r\n"} {
			messages, warnings := scanInbox(t, strings.ReplaceAll(strings.Repeat(line+"\n"+message, 3), "\n", eol))
			if len(messages) != 3 || len(warnings) > 0 || messages[0].SHA256 != messages[2].SHA256 || !messages[1].Date.Equal(date) {
				t.Errorf("%q: %d messages, the first of %v; warnings %q", line+eol, len(messages), messages[0].Date, warnings)
			}
		}
	}
}

func TestAmbiguousFromLinesAreReported(t *testing.T) {
	for _, c := range []struct {
		body     string
		messages int
		warning  string
	}{
		{"\nFrom here on, we meet at 10:00.\nThanks\n", 1, ""},
		{"\nFrom 2019 on, prices rose.\nNote: not ours\n", 1, ""},
		{"\nFrom 2019 to 2021 prices rose\nby a tenth.\n", 1, ""},
		{"\nFrom the site\nhttps://x.example/\n", 1, ""},
		{"\nFrom a@x.example\nwe got nothing.\n", 1, ""},
		{"\n>From a 1 Dec 2026\nSubject: quoted\n", 1, ""},
		{"\nFrom a 1 Dec 2026 10:00 GMT\n" + strings.Repeat("X-Long: header\n", mbox.MaxLineBytes), 2, ""},
		{"\nFrom 10:00 to 12:00\nSubject: the budget\n", 1, "message 1: the line \"From 10:00 to 12:00\" is taken for text"},
		{"\nFrom my mail of 1.12.2026:\nFrom: a@x.example\n", 1, "taken for text"},
		{"\nFrom a Tue, 1 Dec 2026 10:00\nno header\n", 1, "taken for text"},
		{"\nFrom the minutes of 2019\nDate: Tuesday\nSubject: budget\n", 1, "taken for text"},
		{"\nFrom bert@x.example\nTo: me\n", 1, "taken for text"},
		{"\nFrom - \n>From a@x.example\nSubject: second\n", 2, "taken for the start"},
		{"From a 1 Dec 2026 10:00 GMT\nSubject: no blank line\n", 2, "message 2: the line \"From a 1 Dec 2026 10:00 GMT\" is taken for the start"},
		{"\n" + from + "no header\n", 2, "taken for the start"},
	} {
		messages, warnings := scanInbox(t, from+"Subject: first\n\ntext\n"+c.body)
		if len(messages) != c.messages || (len(warnings) == 0) != (c.warning == "") || !strings.Contains(strings.Join(warnings, ""), c.warning) {
			t.Errorf("%.80q: %d messages, warnings %q; want %d and %q", c.body, len(messages), warnings, c.messages, c.warning)
		}
	}
}

func TestRunsOfNonstandardFromLinesAreMarked(t *testing.T) {
	const other, message = "From sun Tue Dec  1 10:00:00 2026\n", "Subject: a\n\n"
	messages, _ := scanInbox(t, strings.Join([]string{other, other, other, from, "From -\n", other, ""}, message))
	var got []bool
	for _, m := range messages {
		got = append(got, m.StartsRun)
	}
	if want := []bool{true, false, false, false, true, false}; !slices.Equal(got, want) {
		t.Errorf("StartsRun is %v; want %v", got, want)
	}
}

func TestExportedFromLineHasTheEnvelopeSender(t *testing.T) {
	for header, want := range map[string]string{
		"Return-Path: <anna@example.net>":  "anna@example.net",
		"Return-Path: <>":                  "MAILER-DAEMON",
		`Return-Path: <"a b"@example.net>`: "-",
		"From: anna@example.net":           "-",
	} {
		got := string(encodeMboxMessage(&Message{}, "", []byte(header+"\r\n\r\nReturn-Path: <>\r\n")))
		if !strings.HasPrefix(got, "From "+want+" ") {
			t.Errorf("%s: got %q, want the sender %s", header, got, want)
		}
	}
}
