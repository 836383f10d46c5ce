package imap

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

// A converted command must be as safe for go-imap as the original.
func FuzzSortCommand(f *testing.F) {
	f.Add(`a UID SORT RETURN (MIN) (REVERSE DATE TO) "UTF-8" OR (SUBJECT ") {") 1:*`)
	f.Add(`a THREAD refs UTF-8 ALL`)
	f.Add(`a SORT RETURN (") (DATE) " ALL`)
	f.Fuzz(func(t *testing.T, line string) {
		c, err := parseCommand(line)
		if err != nil || c.normalize() != nil || len(line) > maxCommandBytes/2 {
			return
		}
		search, order, err := c.asSearch()
		if err == nil && order != nil && (search.normalize() != nil || search.tag != c.tag || strings.TrimPrefix(search.verb, "UID ") != "SEARCH") {
			t.Errorf("converted to %q", search)
		}
	})
}

func FuzzSortKeys(f *testing.F) {
	for _, seed := range []string{"[a] Re[2]: [fwd: =?utf-8?q?=C3=A9?=] (fwd)", `Anna <"a b"@(c)d> <`, "5 Jan 26 10:00 est", strings.Repeat("x", 300)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		value = strings.ReplaceAll(value, "\x00", "\x80")
		base, _ := baseSubject(value)
		if max(len(base), len(sortText(firstAddress(value).display()))) > maxSortTextBytes {
			t.Error("a sort key exceeds the limit")
		}
		if ids := messageIDs(value); slices.ContainsFunc(ids, func(id string) bool { return strings.ContainsAny(id, "<>") }) {
			t.Errorf("message IDs %q", ids)
		}
		h := mimeparse.Header{{Name: "date", Value: value}, {Name: "to"}, {Name: "to", Value: value}}
		if got := packHeader(h).appendTo(nil); !slices.Equal(got, h) || !dateOf(got).Equal(dateOf(h)) {
			t.Errorf("unpacked to %q", got)
		}
	})
}

// Whatever the messages refer to, each must appear exactly once. An input line is "SUBJECT|IDS", with one character
// for the message's own ID and for each reference.
func FuzzThreads(f *testing.F) {
	f.Add("a|12\nre: a|21\na|3xyz\na|4xz\nb|55\nb|5\n|6zx\nre: b|\nb|")
	number := regexp.MustCompile(`\d+`)
	f.Fuzz(func(t *testing.T, input string) {
		lines := strings.Split(input, "\n")
		for _, algorithm := range []string{threadOrderedSubject, threadReferences, threadRefs} {
			order, _ := newThreader(algorithm)
			for i, line := range lines {
				subject, ids, _ := strings.Cut(line, "|")
				fields, name := map[string]string{"subject": subject}, "message-id"
				for _, id := range truncate(ids, 2*maxReferences) {
					fields[name] += "<" + string(id) + "@a>"
					name = "references"
				}
				order.(*threader).addMessage(uint32(i+1), int64(len(line)), func(name string) string { return fields[name] })
			}
			var out encoder
			order.encode(&out, nil, nil)
			listed := number.FindAllString(string(out.buf), -1)
			if slices.Sort(listed); len(listed) != len(lines) || listed[0] != "1" || len(slices.Compact(listed)) != len(lines) {
				t.Errorf("%s of %d messages: %s", algorithm, len(lines), out.buf)
			}
		}
	})
}
