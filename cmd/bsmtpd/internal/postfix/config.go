// Package postfix reads a Postfix installation's files: main.cf, master.cf, lookup tables, domain lists and the
// output of "postqueue -j". It follows postconf(5) and keeps the file and line of everything that it returns.
// Package migrate translates the result.
//
// Messages of this package never quote a line of main.cf, and it never opens the client configuration of an SQL or
// LDAP table, because both can contain passwords.
package postfix

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"bsmtpd/host"
)

// UnknownHost is the value of myhostname if main.cf does not set it. Postfix then uses the name of its machine.
const UnknownHost = "localhost.localdomain"

// defaults are Postfix's default values of the parameters that a migration reads.
func defaults() map[string]string {
	return map[string]string{
		"compatibility_level":              "0",
		"config_directory":                 "/etc/postfix",
		"default_database_type":            "hash",
		"myorigin":                         "$myhostname",
		"mydestination":                    "$myhostname, localhost.$mydomain, localhost",
		"mynetworks_style":                 "${{$compatibility_level} <level {2} ? {subnet} : {host}}",
		"relay_domains":                    "${{$compatibility_level} <level {2} ? {$mydestination} : {}}",
		"parent_domain_matches_subdomains": "mynetworks, relay_domains, smtpd_access_maps",
		"virtual_alias_maps":               "$virtual_maps",
		"virtual_alias_domains":            "$virtual_alias_maps",
		"virtual_mailbox_domains":          "$virtual_mailbox_maps",
		"alias_maps":                       "hash:/etc/aliases",
		"local_recipient_maps":             "proxy:unix:passwd.byname $alias_maps",
		"local_transport":                  "local",
		"relay_transport":                  "relay",
		"virtual_transport":                "virtual",
		"smtp_fallback_relay":              "$fallback_relay",
		"smtpd_reject_unlisted_recipient":  "yes",
		"message_size_limit":               "10240000",
	}
}

// Position is a line of a file. Line is 0 for the file as a whole, or for a default value.
type Position struct {
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitempty"`
}

// String returns "FILE:LINE", or "FILE" if there is no line.
func (p Position) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d", p.File, p.Line)
}

// Finding is something in the configuration that was not translated, or not exactly.
type Finding struct {
	Position
	Text string

	// Problem is set if mail could go to the wrong place until the operator acts. Otherwise the finding is a note.
	Problem bool
}

// Config is a Postfix configuration directory. It reads tables on first use.
type Config struct {
	fs       host.FS
	dir      string
	params   map[string]parameter
	defaults map[string]string
	services map[string]Service

	expanded      map[string]string // the parameters that have been read
	expanding     map[string]bool
	expandedBytes int
	tables        map[string]*Table
	originals     map[string]string // for each file that has been read, its name on the old server

	findings []Finding
	reported map[Finding]bool
	err      error
}

// parameter is an assignment in main.cf.
type parameter struct {
	value string
	line  int
	words map[string]int // the line of each word, if the assignment has continuation lines
}

// Load reads main.cf and master.cf from dir, which may be a copy from another host.
func Load(files host.FS, dir string) (*Config, error) {
	c := &Config{fs: files, dir: path.Clean(dir), params: map[string]parameter{}, defaults: defaults(),
		expanded: map[string]string{}, expanding: map[string]bool{}, tables: map[string]*Table{},
		originals: map[string]string{}, reported: map[Finding]bool{}}
	lines, err := readLines(files, c.mainFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s does not exist; specify the directory that contains main.cf", c.mainFile())
	}
	if err != nil {
		return nil, err
	}
	for _, l := range lines {
		name, value, ok := strings.Cut(l.text, "=")
		if name = strings.TrimSpace(name); !ok || name == "" || strings.ContainsAny(name, " \t") {
			return nil, fmt.Errorf("%s: expected NAME = VALUE; a continuation line must start with white space", Position{c.mainFile(), l.number})
		}
		c.params[name] = parameter{value: strings.TrimSpace(value), line: l.number, words: l.wordLines()} // the last assignment applies
	}
	c.defaults["myhostname"], c.defaults["mydomain"] = UnknownHost, "localdomain"
	if c.IsSet("myhostname") && !c.IsSet("mydomain") {
		if _, parent, ok := strings.Cut(c.Value("myhostname"), "."); ok {
			c.defaults["mydomain"] = parent
		}
	}
	if err := c.loadServices(); err != nil {
		return nil, err
	}
	return c, c.err
}

func (c *Config) mainFile() string { return path.Join(c.dir, "main.cf") }

// Err returns the first error in expanding a parameter. After an error, values are incomplete and must not be used.
func (c *Config) Err() error { return c.err }

// IsSet reports whether main.cf assigns the parameter.
func (c *Config) IsSet(name string) bool { return c.params[name].line > 0 }

// Position returns where main.cf assigns the parameter.
func (c *Config) Position(name string) Position { return Position{c.mainFile(), c.params[name].line} }

// WordPosition is like Position, but returns the continuation line that contains word, if there is one.
func (c *Config) WordPosition(name, word string) Position {
	return Position{c.mainFile(), cmp.Or(c.params[name].words[word], c.params[name].line)}
}

// Words returns the items of a parameter that is a list.
func (c *Config) Words(name string) []string { return SplitList(c.Value(name)) }

// MatchesSubdomains reports whether a domain in the named feature also matches its subdomains.
func (c *Config) MatchesSubdomains(feature string) bool {
	return slices.Contains(c.Words("parent_domain_matches_subdomains"), feature)
}

// Origin returns the domain that Postfix appends to an address without one. On Debian, myorigin may name a file.
func (c *Config) Origin() string {
	origin := c.Value("myorigin")
	if strings.HasPrefix(origin, "/") {
		file := c.resolve(origin, c.Position("myorigin"))
		lines, _ := readLines(c.fs, file)
		if len(lines) == 0 {
			c.Problemf(c.Position("myorigin"), "myorigin: %s is missing or empty, so aliases without a domain are not translated correctly; copy %s there", file, origin)
			return UnknownHost
		}
		origin = lines[0].text
	}
	return Normalize(origin)
}

// Unread returns the parameters with a value in main.cf that have not been read, in the order of the file.
func (c *Config) Unread() []string {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(c.params)), func(name string) bool {
		_, read := c.expanded[name]
		return read || c.params[name].value == ""
	})
	slices.SortFunc(names, func(a, b string) int { return c.params[a].line - c.params[b].line })
	return names
}

// Problemf records a Finding that the operator must resolve.
func (c *Config) Problemf(at Position, format string, args ...any) {
	c.report(Finding{at, fmt.Sprintf(format, args...), true})
}

// Notef records a Finding that does not misdirect mail.
func (c *Config) Notef(at Position, format string, args ...any) {
	c.report(Finding{at, fmt.Sprintf(format, args...), false})
}

func (c *Config) report(f Finding) {
	if !c.reported[f] {
		c.reported[f] = true
		c.findings = append(c.findings, f)
	}
}

// Findings returns the findings so far, sorted by file and line.
func (c *Config) Findings() []Finding {
	return slices.SortedStableFunc(slices.Values(c.findings), func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line)
	})
}

// resolve returns where a file that the configuration names is on this host. at is the place that names it.
func (c *Config) resolve(name string, at Position) string {
	name = path.Clean(name)
	file := c.locate(name)
	original := file
	if file == "" {
		file, original = path.Join(c.dir, path.Base(name)), name
		if !c.exists(file) && c.exists(name) {
			c.Problemf(at, "%s was read from this host, where it may differ from the old server's; copy that file to %s", name, file)
			return name
		}
	}
	if other := c.originals[file]; other == "" {
		c.originals[file] = original
	} else if other != original {
		c.Problemf(at, "%s and %s are both read from %s; copy one of them under another name, and change it in the copy of main.cf", original, other, file)
	}
	return file
}

// locate returns the path of a file within the configuration directory or a copy of /etc, or "" if it is elsewhere.
func (c *Config) locate(name string) string {
	if !path.IsAbs(name) {
		return path.Join(c.dir, name)
	}
	if strings.HasPrefix(name, c.dir+"/") {
		return name
	}
	for _, dir := range []string{c.Value("config_directory"), "/etc/postfix", "/usr/local/etc/postfix"} {
		if rest, ok := strings.CutPrefix(name, path.Clean(dir)+"/"); ok {
			return path.Join(c.dir, rest)
		}
	}
	if root, ok := strings.CutSuffix("/"+c.dir, "/etc/postfix"); ok { // the live directory, or a copy of all of /etc
		if inTree := path.Join(strings.TrimPrefix(root+"/", "/"), name); c.exists(inTree) {
			return inTree
		}
	}
	return ""
}

func (c *Config) exists(name string) bool {
	_, err := c.fs.Stat(name)
	return err == nil
}
