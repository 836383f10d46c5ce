package postfix

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path"
	"regexp"
	"slices"
	"strings"
)

// exportSuffix names the text file that replaces a table that cannot be read, such as an SQL table.
const exportSuffix = ".export"

// TakeoverTable is the file name of the transport table that hands Postfix's queue to bsmtpd. It is never read,
// because its routes would make bsmtpd deliver to itself.
const TakeoverTable = "bsmtpd_takeover"

// Entry is a line of a lookup table.
type Entry struct {
	Position
	Key   string // normalized
	Value string
}

// Table is a lookup table.
type Table struct {
	Entries []Entry
	index   map[string]int
	Type    string // such as hash or cidr

	// Static is the result for every key, if the table has the type static.
	Static *Entry

	// Unreadable is set if the table may have entries that are not in Entries. That is reported as a Finding.
	Unreadable bool

	// Patterns are the rules of a regexp or pcre table, which is Unreadable.
	Patterns []Entry
	scope    map[string]bool // the only domains that Patterns can match; nil if they can match any
}

// NewTable returns a table of entries with distinct keys.
func NewTable(entries []Entry) *Table {
	t := &Table{Entries: entries, index: map[string]int{}}
	for i, e := range entries {
		t.index[e.Key] = i
	}
	return t
}

// Maps is a list of tables that are searched in order.
type Maps []*Table

// Maps returns the tables that a parameter lists.
func (c *Config) Maps(name string) Maps {
	var m Maps
	for _, spec := range c.Words(name) {
		if path.Base(spec) == TakeoverTable {
			continue
		}
		if t := c.Table(name, spec); !slices.Contains(m, t) {
			m = append(m, t)
		}
	}
	return m
}

// Lookup returns the first entry for a normalized key, or nil if there is none.
func (m Maps) Lookup(key string) *Entry {
	for _, t := range m {
		if i, ok := t.index[key]; ok {
			return &t.Entries[i]
		}
		if t.Static != nil {
			return t.Static
		}
	}
	return nil
}

// All yields the entries that no earlier table overrides.
func (m Maps) All() iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		for _, t := range m {
			for i := range t.Entries {
				if e := &t.Entries[i]; m.Lookup(e.Key) == e && !yield(e) {
					return
				}
			}
		}
	}
}

// Incomplete reports whether the tables may have entries for a domain or its addresses that All does not yield.
func (m Maps) Incomplete(domain string) bool {
	return slices.ContainsFunc(m, func(t *Table) bool {
		return t.Static != nil || t.Unreadable && (t.scope == nil || t.scope[domain])
	})
}

// Shadowed reports whether a database that cannot be read is searched before the table that has the key.
func (m Maps) Shadowed(key string) bool {
	for _, t := range m {
		if _, ok := t.index[key]; ok || t.Static != nil {
			return false
		}
		if t.Unreadable && t.Patterns == nil {
			return true
		}
	}
	return false
}

// Table returns the table "type:name" that a parameter refers to.
func (c *Config) Table(param, spec string) *Table {
	at := c.WordPosition(param, spec)
	spec = strings.TrimPrefix(spec, "proxy:")
	if c.tables[spec] == nil {
		t := NewTable(nil)
		if err := c.fill(t, param, spec, at); err != nil {
			t.Unreadable = true
			c.Problemf(at, param, "%s: %v", param, err)
		}
		c.tables[spec] = t
	}
	return c.tables[spec]
}

// errNotATable does not quote the word, which may be part of a password.
var errNotATable = errors.New("an item is not a table of a known type; expected TYPE:NAME")

// databaseTypes are the types of tables that only Postfix can query; see postconf(1).
const databaseTypes = "environ fail internal ldap memcache mongodb mysql netinfo nis nisplus pgsql socketmap sqlite tcp unix"

// fill reads a table's entries into t.
func (c *Config) fill(t *Table, param, spec string, at Position) error {
	kind, name, ok := strings.Cut(spec, ":")
	switch t.Type = kind; {
	case !ok:
		return errNotATable
	case kind == "static":
		t.Static = &Entry{Position: at, Value: strings.Trim(name, "{} \t")}
		return nil
	case kind == "inline":
		inner, _, err := cutGroup(name)
		for _, pair := range SplitList(inner) {
			if braced, _, err := cutGroup(pair); err == nil {
				pair = braced
			}
			key, value, _ := strings.Cut(pair, "=")
			c.add(t, Entry{at, Normalize(strings.TrimSpace(key)), strings.TrimSpace(value)})
		}
		return err
	case strings.HasPrefix(name, "{"):
		return fmt.Errorf("this %s table cannot be translated; in a copy of main.cf, replace it with a texthash table", kind)
	}
	if kind == "cidr" || slices.Contains([]string{"hash", "btree", "lmdb", "cdb", "dbm", "sdbm", "texthash"}, kind) {
		file := c.resolve(param, name, at)
		err := c.readTable(t, file, param == "alias_maps")
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if param == "alias_maps" {
			return fmt.Errorf("%s does not exist, so local names are taken as Unix users; copy %s there", file, name)
		}
		return fmt.Errorf("%s does not exist; copy the table's text file there, or recreate it with: postmap -s %s", file, spec)
	}
	file := c.resolve(param, name, at)
	if export := file + exportSuffix; c.exists(export) {
		return c.readExport(t, export)
	}
	if kind == "regexp" || kind == "pcre" {
		return adviseCopy(c.readPatterns(t, param, file), file)
	}
	if !slices.Contains(strings.Fields(databaseTypes), kind) || strings.Contains(name, "@") {
		return errNotATable
	}
	return fmt.Errorf("%s cannot be read; %s", spec, exportAdvice(kind, file))
}

// adviseCopy rewords the error for a missing file.
func adviseCopy(err error, file string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist; copy the old server's file there", file)
	}
	return err
}

// exportAdvice explains how to export a table that is not a file.
func exportAdvice(kind, file string) string {
	const query = `"SELECT key, value FROM table"`
	command, isSQL := map[string]string{"mysql": "mysql -NB DATABASE -e " + query, "pgsql": "psql -At -F ' ' DATABASE -c " + query,
		"sqlite": "sqlite3 -separator ' ' DATABASE " + query}[kind]
	switch {
	case isSQL:
		return fmt.Sprintf("export it with the columns and conditions of its query: %s > %s%s", command, file, exportSuffix)
	case kind == "unix":
		return fmt.Sprintf("export the users with: getent passwd | awk -F: '$3 == 0 || $3 >= 1000 { print $1 }' > %s%s", file, exportSuffix)
	case kind == "tcp" || kind == "socketmap":
		return fmt.Sprintf("write its entries to %s%s as lines of KEY VALUE, or only a line with # if it provides SRS or MTA-STS, which bsmtpd has itself", file, exportSuffix)
	case kind == "ldap":
		return fmt.Sprintf(`list its keys with "ldapsearch -LLL -b SEARCH_BASE FILTER ATTRIBUTE", one per line, and export it with: postmap -q - ldap:NAME < KEYS > %s%s`, file, exportSuffix)
	}
	return fmt.Sprintf("write its entries to %s%s as lines of KEY VALUE", file, exportSuffix)
}

// add appends an entry. As in postmap(1), the first entry for a key applies.
func (c *Config) add(t *Table, e Entry) {
	if i, ok := t.index[e.Key]; !ok {
		t.index[e.Key], t.Entries = len(t.Entries), append(t.Entries, e)
	} else if first := t.Entries[i]; first.Value != e.Value {
		c.Notef(e.Position, "duplicate entry for %s is ignored, as in Postfix; line %d applies", e.Key, first.Line)
	}
}

// readTable reads the source file of postmap(1), or of postalias(1) if isAliases is set.
func (c *Config) readTable(t *Table, file string, isAliases bool) error {
	lines, err := readLines(c.fs, file)
	for _, l := range lines {
		if isAliases {
			l.text = strings.Replace(l.text, ":", " ", 1)
		}
		e := parseEntry(file, l)
		if t.Type == "cidr" && (e.Key == "if" || strings.HasPrefix(e.Key, "!")) {
			return fmt.Errorf("%s: conditions and negations in a cidr table are not translated, nor are the lines after them", e.Position)
		}
		if e.Value == "" {
			c.Notef(e.Position, "the line is ignored, as in Postfix, because it has no value")
			continue
		}
		c.add(t, e)
	}
	return err
}

// readExport reads the export of a database. As in Postfix, several results for a key are joined with commas.
func (c *Config) readExport(t *Table, file string) error {
	if info, err := c.fs.Stat(file); err == nil && info.Size() == 0 { // as the shell leaves it after a failed query
		return fmt.Errorf("%s is empty; export the table again, or write a line with # in the file if it has no entries", file)
	}
	lines, err := readLines(c.fs, file)
	values := map[string][]string{}
	for _, l := range lines {
		e := parseEntry(file, l)
		if values[e.Key] = append(values[e.Key], e.Value); len(values[e.Key]) == 1 {
			c.add(t, e)
		}
	}
	for i := range t.Entries {
		t.Entries[i].Value = strings.Join(values[t.Entries[i].Key], ",")
	}
	return err
}

// parseEntry splits a line at the first white space outside double quotes.
func parseEntry(file string, l logicalLine) Entry {
	quoted := false
	i := strings.IndexFunc(l.text+" ", func(r rune) bool {
		quoted = quoted != (r == '"')
		return !quoted && (r == ' ' || r == '\t')
	})
	if i < 0 {
		i = len(l.text)
	}
	return Entry{Position{file, l.number}, Normalize(l.text[:i]), strings.TrimSpace(l.text[i:])}
}

// singleDomainPattern matches a rule without alternatives whose pattern ends in a literal domain.
var singleDomainPattern = regexp.MustCompile(`^/[^|/]*@((?:[A-Za-z0-9-]|\\\.)+)\$/i?\s`)

// patternResult captures the result of a rule whose pattern is between slashes, and may contain white space.
var patternResult = regexp.MustCompile(`^/(?:[^/\\]|\\.)*/\w*\s+(.*)`)

// readPatterns reports each rule of a regexp or pcre table, and notes which domains the rules can match.
func (c *Config) readPatterns(t *Table, param, file string) error {
	lines, err := readLines(c.fs, file)
	if err != nil {
		return err
	}
	t.scope = map[string]bool{}
	for _, l := range lines {
		if l.text == "endif" || strings.HasPrefix(l.text, "if ") {
			continue
		}
		e := Entry{Position: Position{file, l.number}}
		if m := patternResult.FindStringSubmatch(l.text); m != nil && l.text[0] == '/' {
			e.Value = m[1]
		} else {
			e = parseEntry(file, l)
		}
		t.Patterns, t.Unreadable = append(t.Patterns, e), true
		if m := singleDomainPattern.FindStringSubmatch(l.text); m == nil {
			t.scope = nil
		} else if t.scope != nil {
			t.scope[Normalize(strings.ReplaceAll(m[1], `\`, ""))] = true
		}
		c.Problemf(e.Position, param, "%s: regular expressions cannot be translated; list the addresses or domains that this one matches in %s%s", param, file, exportSuffix)
	}
	return nil
}

// Peek is like Table, but reports no findings. It is for tables that are not translated.
func (c *Config) Peek(spec string) *Table {
	quiet := *c.shared
	quiet.report, quiet.tables, quiet.originals = report{}, map[string]*Table{}, map[string]string{}
	return quiet.newConfig(c.overrides).Table("", spec)
}

// Results returns the entries and rules of a table. complete is false if it may have others.
func (t *Table) Results() (results []Entry, complete bool) {
	if t.Static != nil {
		return []Entry{*t.Static}, true
	}
	return slices.Concat(t.Entries, t.Patterns), !t.Unreadable || t.Patterns != nil
}
