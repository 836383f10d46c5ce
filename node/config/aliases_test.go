package config

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/metric"
)

// The list has the keys of all releases, each with its environment variable unless it belongs to a list item. Add to
// it at a release, and never remove a line.
func TestReleasedKeysAreAccepted(t *testing.T) {
	released, err := os.ReadFile("testdata/released_keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(released)) {
		path, env, hasEnv := strings.Cut(strings.TrimSpace(line), " ")
		value := "{}" // invalid for every type, so the error names the key that was recognized
		if !hasEnv {
			list, name := splitPath(path)
			path, value = list, "[{"+name+": {}}]"
		}
		k := configSchema().keys[CurrentPath(path)]
		if k == nil || oldPath(k.path) != path || hasEnv && configSchema().byEnv[env] != k {
			t.Errorf("%s %s is no longer accepted; if it was renamed, add it to oldNames", path, env)
			continue
		}
		text := strings.ReplaceAll(path, ".", ": {") + ": " + value + strings.Repeat("}", strings.Count(path, "."))
		l := newLoader(Options{FS: fsWithFile(t, "c.yaml", text), File: "c.yaml"}, configSchema())
		if err := l.loadFile(); err != nil || len(l.problems) != 1 || !strings.HasPrefix(l.problems[0].Key, k.path) ||
			!strings.HasPrefix(l.problems[0].Message, "a section is not") {
			t.Errorf("%s: got %v, %v; want only an invalid value of %s", text, l.problems, err, k.path)
		}
	}
}

// loadSources loads a file, and space-separated NAME=VALUE pairs from the environment and the flags.
func loadSources(t *testing.T, file, env, flags string) (*Config, error) {
	o := Options{FS: fsWithFile(t, "c.yaml", file), File: "c.yaml", Environ: strings.Fields(env), Flags: map[string]string{}}
	for pair := range strings.FieldsSeq(flags) {
		name, value, _ := strings.Cut(pair, "=")
		o.Flags[name] = value
	}
	return Load(o)
}

func TestOldNamesSetTheSameValues(t *testing.T) {
	const hour = "auth: {cache_ttl: 1h}"
	for _, c := range []struct{ file, env, flags, want string }{
		{"signin: {remember: 1h}", "", "", hour},
		{"signin: {cache_ttl: 1h}\nauth: {guesses: 7}", "", "", "auth: {cache_ttl: 1h, max_failures: 7}"},
		{"signin:\n" + hour, "", "", hour},
		{"signin: {remember: 60m}\n" + hour, "", "", hour},
		{"auth: {cache_ttl: 2h}", "BSMTPD_SIGNIN_REMEMBER=1h", "", hour},
		{"signin: {remember: 2h}", "BSMTPD_AUTH_CACHE_TTL=1h BSMTPD_AUTH_REMEMBER=60m", "", hour},
		{"", "BSMTPD_AUTH_CACHE_TTL=2h", "signin.remember=1h", hour},
		{"", "BSMTPD_SIGNIN_REMEMBER=2h", "auth.cache_ttl=1h signin.cache_ttl=60m", hour},
		{"", "", "filter.sealers=[] filter.trusted_arc_sealers=", ""},
		{"filter:\n ask: {dnsbl: [{zone: bl.example, answers: []}]}\n lookups: {dnsbl: [{zone: bl.example}]}", "", "",
			"filter: {lookups: {dnsbl: [{zone: bl.example}]}}"},
		{"", `BSMTPD_FILTER_ASK_DNSBL=[{"zone":"bl.example","answers":["127.0.0.2"]}]`, "",
			"filter: {lookups: {dnsbl: [{zone: bl.example, return_codes: [127.0.0.2]}]}}"},
	} {
		want, err := loadYAML(t, c.want)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := loadSources(t, c.file, c.env, c.flags); err != nil || Dump(got) != Dump(want) {
			t.Errorf("%q: the configuration differs; error: %v", c, err)
		}
	}
}

func TestErrorsWithOldNames(t *testing.T) {
	for _, c := range []struct{ file, env, flags, want string }{
		{"signin:\n guesses: 5\nauth:\n max_failures: 6", "", "", "c.yaml:4: auth.max_failures: signin.guesses and auth.max_failures are the same setting"},
		{"", "BSMTPD_SIGNIN_GUESSES=5 BSMTPD_AUTH_MAX_FAILURES=6", "", "BSMTPD_AUTH_MAX_FAILURES and BSMTPD_SIGNIN_GUESSES are the same"},
		{"", "", "signin.scram=true auth.scram=false", "flag: auth.scram: auth.scram and signin.scram are the same"},
		{"relay:\n pool:\n - for: own\n   purpose: both", "", "", "c.yaml:4: relay.pool[0].purpose: for and purpose are the same"},
		{"signin: {radius: {servers: [{secret: hunter2}]}}\nauth: {radius: {servers: [{secret: hunter22}]}}", "", "", "signin.radius.servers and auth.radius.servers"},
		{"signin:\n\n guesses: 1", "", "", "c.yaml:3: auth.max_failures: 1 is not allowed"},
		{"relay:\n pool:\n - address: 192.0.2.1\n   name: a.example\n   since: May", "", "", "c.yaml:5: relay.pool[0].warmup_start:"},
		{"signin: {guesses: 5, guesses: 5}", "", "", "duplicate key"},
		{"signin: {gueses: 5}", "", "", `did you mean "max_failures"?`},
		{"guesses: 5", "", "", `did you mean "auth.max_failures"?`},
		{"", "BSMTPD_SIGNIN_GUESES=5", "", "did you mean BSMTPD_AUTH_MAX_FAILURES?"},
	} {
		_, err := loadSources(t, c.file, c.env, c.flags)
		if got := fmt.Sprint(err); !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got %s", c, got)
		}
	}
}

func TestLocalSettingsAcceptOldNames(t *testing.T) {
	c, err := loadYAML(t, "node: {local_settings: [signin, history.life]}")
	if err != nil {
		t.Fatal(err)
	}
	if s := c.Shared(nil); s["auth.scram"] != "" || s["history.retention"] != "" || s["events.retention"] == "" {
		t.Errorf("shared settings: %v", s)
	}
}

// The previous release ignores inherited keys that it does not know.
func TestInheritanceIsSentWithOldNames(t *testing.T) {
	c, err := loadYAML(t, "portal: {require_2fa: true}\nauth: {max_failures: 7}")
	if err != nil {
		t.Fatal(err)
	}
	in, err := c.Inheritance(nil)
	got := []any{in.Settings, in.Omitted, in.KnownSettings(), in.MissingFrom(Default())}
	want := []any{map[string]string{"portal.require_factor": "true"}, []string{"signin.guesses"},
		map[string]string{"portal.require_2fa": "true"}, []string{"auth.max_failures"}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

// outdatedWords returns the replacement for each old name that cannot be mistaken for an ordinary word.
func outdatedWords() map[string]string {
	words := map[string]string{}
	for _, path := range slices.Concat(slices.Collect(maps.Keys(configSchema().keys)),
		slices.Collect(maps.Keys(configSchema().sectionByPath)), slices.Collect(maps.Keys(oldNames))) {
		for _, old := range spellings(path) {
			if old != path {
				words[old], words[envName(old)] = path, envName(path)
			}
		}
		_, words[oldNames[path]] = splitPath(path)
	}
	for name, old := range metric.OldNames {
		for _, suffix := range []string{"", "_bucket", "_sum", "_count"} {
			words[old+suffix], words["bsmtpd_"+old+suffix] = name+suffix, "bsmtpd_"+name+suffix
		}
	}
	maps.DeleteFunc(words, func(old, _ string) bool { return !strings.ContainsAny(old, "._") })
	delete(words, "delay_after")   // also a JSON field of a domain
	delete(words, "session_limit") // also a value of a metric label
	delete(words, "when_down")     // also a log key
	return words
}

func TestProjectUsesCurrentNames(t *testing.T) {
	// Tests may run earlier releases, and the other exempt files explain or define the old names.
	exempt := regexp.MustCompile(`^(\..+|bin|test)$|/testdata$|_test\.go$|\.(png|pgo|gz|bin)$|` +
		`^(node/config|internal/metric)/aliases\.go$|^doc/(reference/(config|compatibility)|howto/upgrade)\.md$`)
	isSeparator := func(r rune) bool {
		return r != '_' && r != '.' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	}
	root, outdated := os.DirFS("../.."), outdatedWords()
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		switch skip := exempt.MatchString(path); {
		case err == nil && skip && d.IsDir():
			return fs.SkipDir
		case err != nil || skip || !d.Type().IsRegular():
			return err
		}
		data, err := fs.ReadFile(root, path)
		text := string(data)
		if strings.Contains(text, "\x00") { // a binary file
			return nil
		}
		for i, line := range strings.Split(text, "\n") {
			for word := range strings.FieldsFuncSeq(line, isSeparator) {
				if word = strings.Trim(word, "."); outdated[word] != "" {
					t.Errorf("%s:%d: replace %s with %s", path, i+1, word, outdated[word])
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
