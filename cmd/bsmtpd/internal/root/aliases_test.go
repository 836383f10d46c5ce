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
	"github.com/spf13/pflag"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/node"
)

// renamedLines pairs former command lines with their current form. It is deliberately not derived
// from formerNames, so that removing an alias fails a test.
var renamedLines = map[string]string{
	"access close --anyway":           "port25 close --force",
	"access complaint --anyway":       "port25 complaint --force",
	"access line":                     "port25 line-type",
	"access request --ground partner": "port25 request --category partner",
	"access write":                    "port25 comment",
	"account explain --say nl":        "account explain --customer-text nl",
	"account route --anyway":          "account route --force",
	"account trail":                   "account audit",
	"allow add --sure":                "allow add --force",
	"allow import --sure":             "allow import --force",
	"audit list --younger=1d":         "audit list --newer 1d",
	"block add --sure":                "block add --force",
	"block import --sure":             "block import --force",
	"cluster rotate":                  "cluster rotate-ca",
	"cluster token --life 10m":        "cluster token --ttl 10m",
	"cluster token drop":              "cluster token revoke",
	"delivery announce --soon":        "delivery announce --force",
	"demo --pages 127.0.0.1:0":        "demo --portal 127.0.0.1:0",
	"dkim sign":                       "dkim activate",
	"dns round":                       "dns recheck",
	"domain route --anyway":           "domain route --force",
	"filter teach --back":             "filter train --undo",
	"filter try":                      "filter test",
	"key exchange":                    "key rotate",
	"login list --double":             "login list --duplicate",
	"person add --mail a@b.example":   "user add --email a@b.example",
	"person brought --nobody":         "user assign --none",
	"person forget-factor":            "user reset-2fa",
	"person passkeys --forget":        "user passkeys --remove",
	"person sessions --who x --end":   "user sessions --user x --revoke",
	"person set --closed":             "user set --disable",
	"person set --mail a@b.example":   "user set --email a@b.example",
	"person set --open":               "user set --enable",
	"quarantine list --younger 1d":    "quarantine list --newer 1d",
	"queue list --younger 1d":         "queue list --newer 1d",
	"relay explain --say en":          "relay explain --customer-text en",
	"top --every 5s":                  "top --interval 5s",
}

func commandTree() *cobra.Command { return newRoot(cli.NewApp(nil, io.Discard, io.Discard, nil)) }

func walkCommands(c *cobra.Command, visit func(*cobra.Command)) {
	visit(c)
	for _, sub := range c.Commands() {
		walkCommands(sub, visit)
	}
}

// runLine runs a command line that must succeed and returns its standard output.
func runLine(t *testing.T, line string, extraArgs ...string) string {
	t.Helper()
	var out, stderr bytes.Buffer
	if code := Run(t.Context(), append(strings.Fields("bsmtpd "+line), extraArgs...), strings.NewReader(""), &out, &stderr, nil); code != 0 {
		t.Fatalf("bsmtpd %s: exit code %d: %s", line, code, &stderr)
	}
	return out.String()
}

func TestFormerNamesResolveToCurrentNames(t *testing.T) {
	for former, want := range renamedLines {
		c, rest, err := commandTree().Find(strings.Fields(former))
		if err == nil {
			err = c.ParseFlags(rest)
		}
		if err != nil {
			t.Errorf("%s: %v", former, err)
			continue
		}
		got := subcommandPath(c)
		c.Flags().SortFlags = false
		c.Flags().Visit(func(f *pflag.Flag) {
			if c.Flags().Changed(f.Name) {
				got += strings.TrimSuffix(" --"+f.Name+" "+f.Value.String(), " true")
			}
		})
		if got != want {
			t.Errorf("%q resolves to %q, want %q", former, got, want)
		}
	}
	walkCommands(commandTree(), func(c *cobra.Command) {
		if subcommandPath(c) == "history search" { // its --newer is itself an alias, and had no former name
			return
		}
		if c.Flags().Lookup("younger") != c.Flags().Lookup("newer") {
			t.Errorf("%s: --younger is not an alias of --newer", c.CommandPath())
		}
	})
}

func TestFormerNamesDoNotCollide(t *testing.T) {
	root := &cobra.Command{Use: "bsmtpd"} // without aliases, which would hide a colliding flag
	root.AddCommand(topLevelCommands(cli.NewApp(nil, io.Discard, io.Discard, nil))...)
	for path, names := range formerNames {
		c, _, err := root.Find(strings.Fields(path))
		if err != nil || subcommandPath(c) != path {
			t.Errorf("%q is not a command", path)
			continue
		}
		if slices.ContainsFunc(c.Parent().Commands(), func(o *cobra.Command) bool {
			return o != c && (o.Name() == names.command || o.Name() == c.Name())
		}) {
			t.Errorf("%q collides with another command", path)
		}
		walkCommands(c, func(c *cobra.Command) {
			for former := range names.flags {
				if c.Flag(former) != nil {
					t.Errorf("%s still defines --%s", c.CommandPath(), former)
				}
			}
		})
	}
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

func TestCompletionAcceptsFormerNames(t *testing.T) {
	for line, want := range map[string]string{
		"account explain --say":           "nl",
		"account explain --customer-text": "nl",
		"person":                          "reset-2fa",
		"person add anna --role":          "helpdesk",
		"access line jansen":              "business",
		"domain add --kind":               "mailbox",
		"dns list --state":                "unconfirmed",
	} {
		if got := runLine(t, "__completeNoDesc "+line, ""); !slices.Contains(strings.Fields(got), want) {
			t.Errorf("%s: completions %q do not include %q", line, got, want)
		}
	}
}

func TestFormerManualPagesResolve(t *testing.T) {
	files := map[string][]byte{}
	addManPages(commandTree(), files)
	name := func(line string) string {
		path, _, _ := strings.Cut(line, " --")
		return "bsmtpd-" + strings.ReplaceAll(path, " ", "-") + ".1"
	}
	for former, current := range renamedLines {
		from, to := name(former), name(current)
		if !bytes.HasPrefix(files[to], []byte(".TH ")) {
			t.Errorf("%s is not a manual page", to)
		}
		if from != to && string(files[from]) != ".so man1/"+to+"\n" {
			t.Errorf("%s does not redirect to %s: %q", from, to, files[from])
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
