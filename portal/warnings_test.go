package portal

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// The topics are read from their declarations, so that a new one cannot be left out.
func TestEveryWarningTopicHasAPageForTheHelpDesk(t *testing.T) {
	tier.LongUnderRace(t)
	source, err := os.ReadFile("../api/wire/warning.go")
	topics := regexp.MustCompile(`\tTopic\w+ .*= "(.+?)"`).FindAllStringSubmatch(string(source), -1)
	if len(topics) == 0 {
		t.Fatal("no topics found", err)
	}
	heading, needsShell := regexp.MustCompile(`<h1>.+</h1>`), regexp.MustCompile(`bsmtpd [a-z]|\.md\b|<code`)
	responses := fixResponses()
	responses["GET /overview/topics/*"] = wire.TopicReport{}
	fx, seen := newFixture(t, responses), map[string]bool{}
	for _, match := range topics {
		path := "/warnings/" + match[1]
		responses["GET /overview"] = wire.Overview{Checks: []wire.Finding{{Name: "warning", Verdict: wire.Warn, Topic: wire.Topic(match[1]), Why: hostile + "; run: " + fixCommand}}}
		checkFixes(t, fx, "/", path, fixCommand)
		fx.role = "helpdesk"
		if _, page, _ := fx.request("/", nil); !strings.Contains(page, `href="`+path+`"`) || strings.Contains(page, fixCommand) {
			t.Errorf("the help desk gets a command, or no link to %s", path)
		}
		_, page, _ := fx.request(path, nil)
		page, _, _ = strings.Cut(page, "</main>")
		if seen[heading.FindString(page)] || strings.Contains(page, "<p></p>") || needsShell.MatchString(page) {
			t.Errorf("%s needs its own complete entry in helpByTopic, without commands or manual files", path)
		}
		seen[heading.FindString(page)] = true
	}
}

func TestAffectedListLeadsToTheRest(t *testing.T) {
	fx := newFixture(t, map[string]any{"GET /overview/topics/*": wire.TopicReport{Affected: make([]wire.Affected, 50), Total: 150}})
	wantOnPage(t, fx, "/warnings/ldap?offset=50", "51 to 100 of 150", "?offset=0#", "?offset=100#")
}

func wantOnPage(t *testing.T, fx *fixture, path string, wants ...string) {
	t.Helper()
	_, page, _ := fx.request(path, nil)
	for _, want := range wants {
		if !strings.Contains(page, want) {
			t.Errorf("%s lacks %s", path, want)
		}
	}
}
