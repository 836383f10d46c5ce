// Package postfix reads a Postfix installation's files: main.cf, master.cf, lookup tables, domain lists and the
// output of "postqueue -j". It follows postconf(5) and keeps the file and line of everything that it returns.
// Package migrate translates the result.
//
// Messages of this package never quote a line of main.cf or a table's values, and it never opens the client
// configuration of an SQL or LDAP table, because all of these can contain passwords.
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
		"data_directory":                   "/var/lib/postfix",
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
		"smtpd_recipient_limit":            "1000",
		"fast_flush_domains":               "$relay_domains",
		"append_dot_mydomain":              "${{$compatibility_level} <level {1} ? {yes} : {no}}",
		"propagate_unmatched_extensions":   "canonical, virtual",
		"default_transport":                "smtp",
		"smtpd_relay_restrictions":         "${{$compatibility_level} <level {1} ? {} : {permit_mynetworks, permit_sasl_authenticated, defer_unauth_destination}}",
		"smtp_tcp_port":                    "smtp",
		"lmtp_tcp_port":                    "24",
		"smtp_tls_fingerprint_digest":      "${{$compatibility_level} <level {3.6} ? {md5} : {sha256}}",
		"lmtp_tls_fingerprint_digest":      "${{$compatibility_level} <level {3.6} ? {md5} : {sha256}}",
		"smtp_sasl_security_options":       "noplaintext, noanonymous",
		"lmtp_sasl_security_options":       "noplaintext, noanonymous",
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

// Config is a Postfix configuration directory. It reads tables on first use.
type Config struct {
	*shared
	overrides map[string]parameter // the -o options, if this is the configuration of a Service
	expanded  map[string]string    // the parameters that have been read
	expanding map[string]bool
}

// shared is the state that the configurations of all services have in common.
type shared struct {
	fs       host.FS
	dir      string
	params   map[string]parameter
	defaults map[string]string
	services []Service

	expandedBytes int
	tables        map[string]*Table
	originals     map[string]string // for each file that has been read, its name on the old server

	report
	err error
}

// parameter is an assignment in main.cf or master.cf.
type parameter struct {
	Position
	value string
	words map[string]int // the line of each word, if the assignment has continuation lines
}

func (s *shared) newConfig(overrides map[string]parameter) *Config {
	return &Config{s, overrides, map[string]string{}, map[string]bool{}}
}

// Load reads main.cf and master.cf from dir, which may be a copy from another host.
func Load(files host.FS, dir string) (*Config, error) {
	c := (&shared{fs: files, dir: path.Clean(dir), params: map[string]parameter{}, defaults: defaults(),
		tables: map[string]*Table{}, originals: map[string]string{}}).newConfig(nil)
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
		c.params[name] = parameter{Position{c.mainFile(), l.number}, strings.TrimSpace(value), l.wordLines()} // the last assignment applies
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

// assignment returns the assignment that applies to a parameter. It has no line if the default applies.
func (c *Config) assignment(name string) parameter {
	if p, ok := c.overrides[name]; ok {
		return p
	}
	if p, ok := c.params[name]; ok {
		return p
	}
	return parameter{File: c.mainFile(), value: c.defaults[name]}
}

// IsSet reports whether the parameter is assigned.
func (c *Config) IsSet(name string) bool { return c.assignment(name).Line > 0 }

// Position returns where the parameter is assigned.
func (c *Config) Position(name string) Position { return c.assignment(name).Position }

// WordPosition is like Position, but returns the continuation line that contains word, if there is one.
func (c *Config) WordPosition(name, word string) Position {
	p := c.assignment(name)
	return Position{p.File, cmp.Or(p.words[word], p.Line)}
}

// Bool reports whether a parameter is yes.
func (c *Config) Bool(name string) bool { return strings.EqualFold(c.Value(name), "yes") }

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
		file := c.resolve("myorigin", origin, c.Position("myorigin"))
		lines, _ := readLines(c.fs, file)
		if len(lines) == 0 {
			c.Problemf(c.Position("myorigin"), "myorigin", "myorigin: %s is missing or empty, so aliases without a domain are not translated correctly; copy %s there", file, origin)
			return UnknownHost
		}
		origin = lines[0].text
	}
	return Normalize(origin)
}

// Names returns the parameters that main.cf assigns, or for a service's configuration its -o options.
func (c *Config) Names() []string {
	if c.overrides != nil {
		return slices.Sorted(maps.Keys(c.overrides))
	}
	return slices.Sorted(maps.Keys(c.params))
}

// Referenced returns the names that follow a $ in main.cf or in an option in master.cf.
func (c *Config) Referenced() map[string]bool {
	names := map[string]bool{}
	add := func(params map[string]parameter) {
		for _, p := range params {
			for _, rest := range strings.Split(p.value, "$")[1:] {
				name, _ := cutName(strings.TrimLeft(rest, "{( "))
				names[name] = true
			}
		}
	}
	add(c.params)
	for _, s := range c.services {
		add(s.overrides)
	}
	return names
}

// resolve returns where a file that a parameter names is on this host. at is the place that names it.
func (c *Config) resolve(param, name string, at Position) string {
	name = path.Clean(name)
	file := c.locate(name)
	original := file
	if file == "" {
		file, original = path.Join(c.dir, path.Base(name)), name
		if !c.exists(file) && c.exists(name) {
			c.Problemf(at, param, "%s was read from this host, where it may differ from the old server's; copy that file to %s", name, file)
			return name
		}
	}
	if other := c.originals[file]; other == "" {
		c.originals[file] = original
	} else if other != original {
		c.Problemf(at, param, "%s and %s are both read from %s; copy one of them under another name, and change it in the copy of main.cf", original, other, file)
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
