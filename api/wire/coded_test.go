package wire

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail"
)

func TestEveryCodeHasADutchMessage(t *testing.T) {
	placeholders := func(message string) []string {
		found := regexp.MustCompile(`\{[a-z]+\}`).FindAllString(message, -1)
		slices.Sort(found)
		return found
	}
	en, nl := codedCatalogs["en"], codedCatalogs["nl"]
	if len(en) != len(nl) {
		t.Errorf("%d English and %d Dutch messages", len(en), len(nl))
	}
	for code, english := range en {
		want := placeholders(strings.ReplaceAll(english, "{error}", ""))
		if nl[code] == "" || nl[code] == english || !slices.Equal(placeholders(nl[code]), want) {
			t.Errorf("%s: %q and %q", code, english, nl[code])
		}
	}
}

// An unknown code would be an empty warning, and a missing argument would show its placeholder.
func TestEveryCallOfCodedMatchesTheCatalog(t *testing.T) {
	files, _ := filepath.Glob("../*/*.go")
	calls := 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, call := range regexp.MustCompile(`\bCoded\("([a-z-]+)"(.*)`).FindAllStringSubmatch(string(source), -1) {
			calls++
			message, ok := codedCatalogs["en"][call[1]]
			if !ok {
				message, ok = codedCatalogs["en"][call[1]+"-many"]
			}
			for _, name := range regexp.MustCompile(`\{([a-z]+)\}`).FindAllStringSubmatch(message, -1) {
				ok = ok && strings.Contains(call[2], `"`+name[1]+`"`)
			}
			if !ok {
				t.Errorf("%s: %s does not match %q", file, call[0], message)
			}
		}
	}
	if calls == 0 {
		t.Error("found no calls")
	}
}

func TestAForwardIsDescribedInEitherLanguageAfterTransport(t *testing.T) {
	to := []mail.Address{"b@x.example", "c@x.example"}
	for _, c := range []struct {
		forward        Forward
		english, dutch string
	}{
		{Forward{}, "(set by jan) is in effect", "(ingesteld door jan) is actief"},
		{Forward{Kind: ForwardUser, Keep: true, Stopped: to}, "(the user's own, keeps a copy, set by jan) is stopped", "kopie, ingesteld door jan) is gestopt"},
		{Forward{Stopped: to[:1]}, "is stopped for b@x.example", "is gestopt voor b@x.example"},
		{Forward{Stopped: to, PausedMailbox: "jan"}, "or raise the quota", "of laat de opslag vergroten"},
	} {
		c.forward.From, c.forward.To, c.forward.By = "a@x.example", to, "jan"
		data, _ := json.Marshal(c.forward.Description(true))
		var got CodedText
		if err := json.Unmarshal(data, &got); err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(got.In("en"), c.english) || !strings.HasSuffix(got.In("nl"), c.dutch) {
			t.Errorf("%s: %q and %q", data, got.In("en"), got.In("nl"))
		}
	}
}
