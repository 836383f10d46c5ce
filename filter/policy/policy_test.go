package policy

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/keyring"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDomainSettingsOverrideAccountAndProvider(t *testing.T) {
	r := Resolve(Settings{"spam": "reject"}, Settings{"spam": "accept", "greylist": "off"}, Settings{"greylist": "on", "spam-score": "7.5"})
	if r.Spam != Reject || r.Greylist || r.SpamScore != 7.5 || r.Recipients != WhenOnline {
		t.Errorf("%+v", r)
	}
	if r := Resolve(Settings{"spam": "perhaps", "of-tomorrow": "x"}); r.Spam != Tag {
		t.Errorf("what this build does not know counts: %+v", r)
	}
}

func TestParseAcceptsCommonSpellings(t *testing.T) {
	s, err := Parse([]string{"spam= Quarantine", "greylist=NEE", "dmarc=true", "subject=[spam]", "virus=", "spam-score=4,5"})
	if err != nil || s.String() != "spam=quarantine spam-score=4.5 subject=[spam] dmarc=on greylist=off" {
		t.Errorf("%q, %v", s, err)
	}
	for word, want := range map[string]string{
		"spam":               `"spam" is not KEY=VALUE`,
		"spma=tag":           `unknown filter setting "spma"; valid settings are spam,`,
		"spam=delete":        `unknown value "delete"; use accept, tag, quarantine or reject`,
		"spam-score=0":       "not a valid score",
		"spam-score=NaN":     "not a valid score",
		"spam-score=1,000":   "not a valid score",
		"subject=a\r\nTo: b": "not a valid subject prefix",
	} {
		if _, err := Parse([]string{word}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", word, err)
		}
	}
}

func TestTheStrictestFindingDecides(t *testing.T) {
	spam, virus := Finding{Class: Scored, Score: 8, Note: "its words"}, Finding{Class: Virus, Note: "Eicar"}
	allowed := Finding{Class: Allowed, Note: "allowed by jansen"}
	maybeAllowed := Finding{Class: Allowed, TempError: true, Note: "DNS does not say whether he is allowed"}
	down := Finding{Class: Forced, Action: Defer, Note: "clamd"}
	forged := Finding{Class: Forged, Action: Reject, Note: "DMARC"}
	for _, c := range []struct {
		name     string
		settings Settings
		findings []Finding
		want     Verdict
		reason   string
	}{
		{"nothing", nil, nil, Accept, ""},
		{"spam", nil, []Finding{spam}, Tag, "its words (8.0)"},
		{"hardly a doubt", nil, []Finding{spam, spam}, Quarantine, "its words"},
		{"words for it", nil, []Finding{spam, {Class: Scored, Score: -5}}, Accept, ""},
		{"a strict customer", Settings{"spam": "reject", "certain-spam": "quarantine"}, []Finding{spam, spam}, Reject, "its words"},
		{"allowed", nil, []Finding{spam, spam, forged, allowed}, Accept, ""},
		{"an allowed virus", nil, []Finding{allowed, virus}, Reject, "Eicar"},
		{"a virus that looks like spam", Settings{"virus": "quarantine"}, []Finding{spam, virus}, Quarantine, "Eicar"},
		{"the author's domain wants it refused", nil, []Finding{forged}, Quarantine, "DMARC"},
		{"a virus that is forged", Settings{"virus": "quarantine"}, []Finding{forged, virus, forged}, Quarantine, "Eicar"},
		{"no scanner available", nil, []Finding{down, spam}, Defer, "clamd"},
		{"a virus, and a filter that is down", nil, []Finding{down, virus, down}, Reject, "Eicar"},
		{"a virus that is kept, and a filter that may refuse it", Settings{"virus": "quarantine"}, []Finding{virus, down}, Defer, "clamd"},
		{"a score that other checks may still improve", Settings{"certain-spam": "reject"}, []Finding{spam, spam, down}, Defer, "clamd"},
		{"DNS may yet prove its author", Settings{"spoofing": "strict"}, []Finding{{Class: Spoofed, TempError: true, Note: "own domain", Reply: mail.Reply{Code: 550}}}, Defer, "own domain"},
		{"a friend, perhaps, with such words", Settings{"spam": "reject"}, []Finding{spam, maybeAllowed}, Defer, "its words"},
		{"a friend, perhaps, who names the customer", Settings{"spoofing": "strict"}, []Finding{{Class: Spoofed, Note: "own domain"}, maybeAllowed}, Defer, "own domain"},
		{"a friend, perhaps, whose mail is kept", nil, []Finding{spam, spam, maybeAllowed}, Quarantine, "its words"},
		{"a friend, perhaps, with a virus", Settings{"spam": "reject"}, []Finding{spam, virus, maybeAllowed}, Reject, "Eicar"},
		{"a word that would turn a terminal's text around", nil, []Finding{{Class: Scored, Score: 8, Note: "caf\u00e9\u202e\x1b[2J"}}, Tag, "caf\u00e9??2J"},
		{"spoofed", nil, []Finding{{Class: Spoofed, Note: "own domain"}}, Tag, "own domain"},
		{"spoofed, strict", Settings{"spoofing": "strict"}, []Finding{{Class: Spoofed, Note: "own domain"}}, Reject, "own domain"},
	} {
		rules := Resolve(c.settings)
		got := rules.Decide(c.findings)
		if got.Verdict != c.want || !strings.HasPrefix(got.Reason, c.reason) || (got.Verdict >= Reject) != (got.Reply.Code != 0) || got.Verdict == Defer && !got.Reply.Temporary() {
			t.Errorf("%s: %+v, want %s", c.name, got, c.want)
		}
	}
}

func TestASummaryIsGenuineForItsOwnMessageOnly(t *testing.T) {
	old, now := Key{Number: 3, Secret: []byte("sixteen bytes old"), Created: 1}, Key{Number: 4, Secret: []byte("sixteen bytes new"), Created: 2}
	keys := []Key{now, old}
	id := MessageIdentity{MessageID: "<1@example.net>", Date: "Mon, 5 Jan 2026 08:00:00 +0100", From: "Anna <anna@example.net>"}
	s := Summary{Verdict: Tag, Score: 7.25, Node: "mx1", At: mail.At(time.Unix(1767600000, 0)), Reason: "what (a) \\fool; key=9\r\nX: y", Domain: "jansen.example"}
	line := s.Header(old, id)
	if strings.Count(line, "\n") != 3 || !strings.HasSuffix(line, "\r\n") || strings.Contains(line, "\nX:") {
		t.Fatalf("the field is %q", line)
	}
	_, value, _ := strings.Cut(line, ":")
	refolded := strings.NewReplacer("\r\n\t", "\n        ", "; ", ";\n ").Replace(value)
	refoldedID := id
	refoldedID.From = "Anna\r\n <anna@example.net>"
	for text, want := range map[string]SummaryStatus{value: Genuine, refolded: Genuine, "": Absent, "x": Altered,
		strings.Replace(value, "tag", "accept", 1): Altered, strings.Replace(value, "key=3", "key=4", 1): Altered, strings.Replace(value, "key=3", "key=1", 1): Expired} {
		got, status := VerifySummary(text, keys, refoldedID)
		if status != want || status == Genuine && (got.Verdict != Tag || got.Score != 7.2 && got.Score != 7.3 || got.Node != "mx1" || got.Domain != "jansen.example" || got.At != s.At) {
			t.Errorf("%q is %s, want %s: %+v", text, status, want, got)
		}
	}
	id.MessageID = "<2@example.net>"
	if _, status := VerifySummary(value, keys, id); status != Altered {
		t.Errorf("on another message it is %s", status)
	}
}

func FuzzVerifySummary(f *testing.F) {
	key := Key{Number: 1, Secret: make([]byte, 16)}
	f.Add("verdict=tag; score=1; node=a; time=1; key=1; sig=x", "<1@a>")
	f.Add("verdict=tag; (why) key=1; sig=x", "")
	f.Fuzz(func(t *testing.T, value, id string) {
		if _, status := VerifySummary(value, []Key{key}, MessageIdentity{MessageID: id}); status == Genuine {
			t.Fatalf("%q is taken for genuine", value)
		}
		line := Summary{Reason: value, Node: id}.Header(key, MessageIdentity{From: value})
		if _, v, _ := strings.Cut(line, ":"); strings.Count(line, "\r\n") != strings.Count(line, "\n") {
			t.Fatalf("a broken line: %q", v)
		} else if _, status := VerifySummary(v, []Key{key}, MessageIdentity{From: value}); status != Genuine {
			t.Fatalf("%q is %s", line, status)
		}
	})
}

func TestSettingsAndKeyRecords(t *testing.T) {
	db, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	do := func(f func(kv.Tx) error) {
		t.Helper()
		tx := db.Begin()
		if err := f(tx); err != nil {
			t.Fatal(err)
		}
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
	}
	set := func(scope Scope, s Settings) (c PutResult) {
		t.Helper()
		do(func(tx kv.Tx) (err error) { c, err = Put{Scope: scope, Set: s}.Apply(tx); return err })
		return c
	}
	jansen := Scope{Login: "jansen"}
	domain := Scope{"jansen", "jansen.example"}
	set(jansen, Settings{"spam": "reject"})
	set(domain, Settings{"greylist": "off", "spam": "tag"})
	set(Scope{Login: "jansen2"}, Settings{"spam": "tag"})
	if c := set(domain, Settings{"spam": ""}); c.Before.String() != "spam=tag greylist=off" || c.After.String() != "greylist=off" {
		t.Errorf("%+v", c)
	}
	do(func(tx kv.Tx) error { return DeleteSettings(tx, jansen) })
	for scope, want := range map[Scope]string{jansen: "", domain: "", {Login: "jansen2"}: "spam=tag"} {
		if s, err := (Reader{db}).Settings(scope); s.String() != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", scope, s, err, want)
		}
	}
	for n := range uint32(keyring.MaxKeys + 3) {
		do(func(tx kv.Tx) error {
			_, err := PutKey{Secret: make([]byte, 16), PrevNumber: n}.Apply(tx, mail.Time(n))
			return err
		})
	}
	if keys, err := (Reader{db}).Keys(); len(keys) != keyring.MaxKeys || keys[0].Number != keyring.MaxKeys+3 || err != nil {
		t.Errorf("%d keys, the newest is %d, %v", len(keys), keys[0].Number, err)
	}
	tx := db.Begin()
	defer tx.Discard()
	if _, err := (PutKey{Secret: make([]byte, 16), PrevNumber: 5}).Apply(tx, 1); mail.KindOf(err) != mail.Conflict {
		t.Errorf("a second leader put a key beside the first: %v", err)
	}
}
