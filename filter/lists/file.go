package lists

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// MaxLineBytes is the maximum length of a line in an imported file.
const MaxLineBytes = 1 << 20

// Columns returns the names of the table columns and JSON fields. Only the first is required.
func Columns() []string {
	return []string{"whom", "list", "account", "domain", "final", "reason", "until"}
}

// Cells returns the entry as a table row, in the order of Columns.
func (e *Entry) Cells() []string {
	final, until := "", ""
	if e.Final {
		final = "yes"
	}
	if e.Until != 0 {
		until = e.Until.Std().Format(time.RFC3339)
	}
	return []string{string(e.Pattern), e.Action(), string(e.Account), string(e.Domain), final, e.Reason, until}
}

// Line is an imported entry with its line number.
type Line struct {
	Number int
	Entry
}

// ReadFile iterates over the entries in a file. Values that a line does not specify, including its action, are
// taken from defaults. Each error is a *textfile.Error, and affects only its line unless it is Fatal. The formats
// are:
//
//   - a table whose header row names Columns
//   - JSON objects with those field names, one per line
//   - plain lines with a pattern, an optional action and an optional reason, which covers Postfix and Sendmail
//     access maps, SpamAssassin's whitelist_from and blacklist_from, and published network lists
func ReadFile(file io.Reader, defaults Entry, warn textfile.WarnFunc) iter.Seq2[Line, error] {
	in := bufio.NewReaderSize(textfile.NewDecoder(file), 64<<10)
	head, _ := in.Peek(4 << 10)
	first := strings.TrimLeft(string(head), " \t\n")
	switch {
	case strings.HasPrefix(first, "{"):
		return readObjects(in, defaults, warn)
	case headerMatcher().HasHeader(string(head)):
		return readTable(in, defaults, warn)
	}
	return readPlain(in, defaults)
}

// headerMatcher returns the matcher that recognizes a table's header row.
func headerMatcher() textfile.HeaderMatcher { return textfile.MatchColumns(Columns()[:1]) }

// parseLines returns the entries that parse finds in each line.
func parseLines(lines iter.Seq2[textfile.Line, error], parse func(textfile.Line) ([]Entry, error)) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		for line, err := range lines {
			var entries []Entry
			if err == nil {
				if entries, err = parse(line); err != nil {
					err = &textfile.Error{Line: line.Number, Err: err, Fatal: errors.Is(err, errUnknownHeader)}
				}
			}
			if err != nil && (!yield(Line{}, err) || errors.Is(err, errUnknownHeader)) {
				return
			}
			for _, e := range entries {
				if !yield(Line{line.Number, e}, nil) {
					return
				}
			}
		}
	}
}

// fileSchema describes the columns of a table and the fields of a JSON object.
func fileSchema() textfile.Schema {
	return textfile.Schema{Names: Columns(), Similar: map[string]string{
		"action": "list", "type": "list", "policy": "list", "allow": "list", "allowed": "list", "block": "list", "blocked": "list",
		"wb":      "list", // amavisd
		"expires": "until", "expiry": "until", "expiration": "until",
		// Ignoring one of these would turn a customer's entry into one for all customers. "block list" prints "for".
		"for": "account", "owner": "account", "scope": "account", "to": "account", "mailbox": "account",
		"customer": "account", "login": "account", "user": "account", "username": "account", "recipient": "account",
	}}
}

// validityNamePattern matches the names of columns and fields with which other systems disable or expire an entry.
var validityNamePattern = regexp.MustCompile(`(?i)active|activated|actief|enable|disable|suspend|delete|remove|revoke|status|expir|valid|geldig|until|duration|lifetime|` +
	`(^|[^a-z])(state|ttl|(end|start)s?(date|time|at)?)([^a-z]|$)`)

// checkIgnorable returns an error if an unknown column or field may disable or expire an entry.
func checkIgnorable(kind, name string) error {
	if strings.HasPrefix(name, "#") || !validityNamePattern.MatchString(name) {
		return nil
	}
	return fmt.Errorf("%s %q may disable or expire an entry; rename it to until if it is the expiry date, or remove the inactive entries and put # before its name", kind, name)
}

// matchColumns returns the index in Columns of each column of a table, or -1 if the column is ignored.
func matchColumns(t *textfile.Reader, warn textfile.WarnFunc) ([]int, error) {
	indexes, err := t.Match(fileSchema(), nil)
	if err != nil {
		return nil, err
	}
	for i, name := range t.Names() {
		if err := checkIgnorable("column", name); indexes[i] < 0 && err != nil {
			return nil, &textfile.Error{Line: t.HeaderLine(), Err: fmt.Errorf("%w; nothing was read", err), Fatal: true}
		}
	}
	t.WarnIgnored(warn)
	return indexes, nil
}

func readTable(in io.Reader, defaults Entry, warn textfile.WarnFunc) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		var indexes []int
		t, err := textfile.NewReader(in, MaxLineBytes, headerMatcher())
		if err == nil {
			indexes, err = matchColumns(t, warn)
		}
		if err != nil {
			yield(Line{}, err)
			return
		}
		for {
			line, cells, err := t.Read()
			if errors.Is(err, io.EOF) {
				return
			}
			e := defaults
			if err == nil {
				if err = e.setRow(t.Names(), indexes, cells); err != nil {
					err = &textfile.Error{Line: line, Err: err}
				}
			}
			var fileErr *textfile.Error
			if !yield(Line{line, e}, err) || errors.As(err, &fileErr) && fileErr.Fatal {
				return
			}
		}
	}
}

// setRow fills e from a table row. indexes maps the row's cells to Columns.
func (e *Entry) setRow(header []string, indexes []int, cells []string) error {
	columns := Columns()
	list := slices.Index(indexes, slices.Index(columns, "list"))
	for i, cell := range cells {
		switch {
		case cell == "":
		case indexes[i] >= 0:
			if err := e.setColumn(columns[indexes[i]], cell); err != nil {
				return err
			}
		case list < 0 && !strings.HasPrefix(header[i], "#"):
			if allow, known := parseVerb(cell); known && allow != e.Allow {
				return fmt.Errorf("column %q says %q; rename the column to list, or put # before its name to ignore it", header[i], cell)
			}
		}
	}
	if e.Pattern == "" {
		return errors.New("the column \"whom\" is empty")
	}
	// Exports write a top-level domain without a dot, but always fill the list column.
	if pattern := cells[slices.Index(indexes, 0)]; isBareWord(strings.TrimRight(pattern, ".")) && (list < 0 || cells[list] == "") {
		return errBareWord(pattern)
	}
	return nil
}

// setColumn sets one field of e from a non-empty cell.
func (e *Entry) setColumn(column, s string) (err error) {
	switch column {
	case "whom":
		e.Pattern, err = ParsePattern(idn.AddressToASCII(s))
	case "list":
		allow, known := parseVerb(s)
		if !known {
			return fmt.Errorf("column list: %q is neither block nor allow", s)
		}
		e.Allow = allow
	case "account":
		e.Account, err = mail.ParseLogin(s)
	case "domain":
		e.Domain, err = mail.ParseDomain(idn.ToASCII(s))
	case "final":
		final, known := textfile.ParseBool(s)
		if !known {
			return fmt.Errorf("column final: %q is neither yes nor no", s)
		}
		e.Final = final
	case "reason":
		e.Reason = s
	case "until":
		t, err := textfile.ParseTime(s)
		if err != nil {
			return fmt.Errorf("column until: %w", err)
		}
		if e.Until = mail.At(t); e.Until <= 0 { // zero would mean "never"
			return fmt.Errorf("column until: %q is in the past; leave the cell empty for a permanent entry", s)
		}
	}
	return err
}

// parseVerb recognizes the keywords that other programs use for blocking and allowing.
func parseVerb(s string) (allow, known bool) {
	s = strings.ToLower(s)
	switch {
	case slices.Contains([]string{"ok", "allow", "allowed", "permit", "accept", "relay", "pass", "whitelist", "allowlist"}, s):
		return true, true
	case slices.Contains([]string{"block", "blocked", "reject", "deny", "discard", "drop", "blacklist", "blocklist"}, s):
		return false, true
	}
	return false, len(s) == 3 && s[0] == '5' && strings.Trim(s, "0123456789") == "" // a 5xx reply code
}
