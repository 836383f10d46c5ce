package root

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/node"
)

func commandTree() *cobra.Command { return newRoot(cli.NewApp(nil, io.Discard, io.Discard, nil)) }

// runLine runs a command line that must succeed and returns its standard output.
func runLine(t *testing.T, line string, extraArgs ...string) string {
	t.Helper()
	var out, stderr bytes.Buffer
	if code := Run(t.Context(), append(strings.Fields("bsmtpd "+line), extraArgs...), strings.NewReader(""), &out, &stderr, nil); code != 0 {
		t.Fatalf("bsmtpd %s: exit code %d: %s", line, code, &stderr)
	}
	return out.String()
}

func TestNoCommandHidesASuggestion(t *testing.T) {
	for _, c := range commandTree().Commands() {
		if commandSuggestions[c.Name()] != "" {
			t.Errorf("the suggestion for %q is unreachable", c.Name())
		}
	}
}

func TestValueAliasesSendAPIValues(t *testing.T) {
	for line, want := range map[string]string{
		"domain add a.example --account a --kind box":     `"kind":"box"`,
		"domain add a.example --account a --kind mailbox": `"kind":"box"`,
		"domain set a.example --kind box":                 `"kind":"box"`,
		"domain set a.example --kind mailbox":             `"kind":"box"`,
		"dns list --state doubted":                        "state=doubted",
		"dns list --state unconfirmed":                    "state=doubted",

		"history search --account a --state queued":   "state=waiting",
		"history search --account a --state waiting":  "state=waiting",
		"history search --account a --state bounced":  "state=returned",
		"history search --account a --state returned": "state=returned",
		"history search --account a --state rejected": "state=refused",
		"history search --account a --state refused":  "state=refused",

		"events a --type bounced,delivered,rejected": "types=returned%2Cdelivered%2Crefused",
		"events a --type returned,delivered,refused": "types=returned%2Cdelivered%2Crefused",

		"webhook add a https://a.example --type bounced,delivered,rejected": `"types":["returned","delivered","refused"]`,
		"webhook add a https://a.example --type returned,delivered,refused": `"types":["returned","delivered","refused"]`,
	} {
		t.Run(line, func(t *testing.T) {
			var requests bytes.Buffer
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.WriteString(r.URL.RawQuery)
				requests.ReadFrom(r.Body)
				w.WriteHeader(http.StatusBadRequest)
			}))
			Run(t.Context(), strings.Fields("bsmtpd "+line+" --server "+server.URL), nil, io.Discard, io.Discard, nil)
			server.Close()
			if !strings.Contains(requests.String(), want) {
				t.Errorf("sent %q, want %s", &requests, want)
			}
		})
	}
}

func TestCompletionOffersSubcommandsAndValues(t *testing.T) {
	for line, want := range map[string]string{
		"account explain --customer-text": "nl",
		"user":                            "reset-2fa",
		"user add anna --role":            "helpdesk",
		"port25 line-type jansen":         "business",
		"domain add --kind":               "mailbox",
		"dns list --state":                "unconfirmed",
	} {
		if got := runLine(t, "__completeNoDesc "+line, ""); !slices.Contains(strings.Fields(got), want) {
			t.Errorf("%s: completions %q do not include %q", line, got, want)
		}
	}
}

func TestTopLevelCommandsAreGrouped(t *testing.T) {
	help, man := runLine(t, "--help"), string(renderManPage(commandTree()))
	if _, rest, found := strings.Cut(help, "Additional Commands:"); found {
		t.Errorf("add these to commandGroups:%s", rest)
	}
	for _, g := range commandGroups {
		_, section, _ := strings.Cut(help, g.title+":")
		section, _, _ = strings.Cut(section, "\n\n")
		_, manSection, _ := strings.Cut(man, ".SS "+g.title)
		manSection, _, _ = strings.Cut(manSection, "\n.S")
		for _, name := range g.commands {
			if !strings.Contains(section, "\n  "+name+" ") || !strings.Contains(manSection, ".B "+escapeRoff(name)+"\n") {
				t.Errorf("%s is missing under %q in the help or the manual page", name, g.title)
			}
		}
	}
}

func TestVersionCommand(t *testing.T) {
	if got, want := runLine(t, "version"), fmt.Sprintf("bsmtpd version %s (protocol %d)\n", cli.Version(), node.ProtocolVersion); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	var got struct{ Version string }
	if err := json.Unmarshal([]byte(runLine(t, "version -o json")), &got); err != nil || got.Version != cli.Version() {
		t.Errorf("got %+v, %v", got, err)
	}
}
