package lists

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// MaxLineBytes bounds a line of a file.
const MaxLineBytes = 1 << 20

// Columns are the names in a table, and of the fields in JSON. The first must be there.
func Columns() []string {
	return []string{"whom", "list", "account", "domain", "final", "reason", "until"}
}

// Cells are an entry as a table has it.
func (e *Entry) Cells() []string {
	final, until := "", ""
	if e.Final {
		final = "yes"
	}
	if e.Until != 0 {
		until = e.Until.Std().Format(time.RFC3339)
	}
	return []string{string(e.Whom), e.Verb(), string(e.Account), string(e.Domain), final, e.Reason, until}
}

// ReadFile reads entries as people and other programs have saved them, and gives the line of
// each. An error is about its line alone, unless it is a *textfile.Error that is Fatal.
//
//   - a table whose first line names Columns
//   - objects with these names, one on a line
//   - plain lines: whom, then perhaps what the line does, then perhaps why. That is how access
//     maps of Postfix and Sendmail, SpamAssassin's whitelist_from and blacklist_from, and lists of
//     networks on the web look. Where a line does not say what it does, it is what otherwise says.
func ReadFile(file io.Reader, otherwise Entry) iter.Seq2[Entry, error] {
	in := bufio.NewReaderSize(textfile.Text(file), 64<<10)
	begin, _ := in.Peek(4 << 10)
	first := strings.TrimLeft(string(begin), " \t\n")
	switch {
	case strings.HasPrefix(first, "{"):
		return readLines(in, func(line string) ([]Entry, error) { return parseObject(line, otherwise) })
	case heads().In(string(begin)):
		return readTable(in, otherwise)
	}
	return readLines(in, func(line string) ([]Entry, error) { return parseLine(line, otherwise) })
}

// heads tells the first line of a table.
func heads() textfile.Columns { return textfile.With(Columns()[:1]) }

func readLines(in io.Reader, parse func(string) ([]Entry, error)) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		lines := bufio.NewScanner(in)
		lines.Buffer(nil, MaxLineBytes)
		n := 0
		for lines.Scan() {
			n++
			entries, err := parse(textfile.Trim(lines.Text()))
			for _, e := range entries {
				if !yield(e, nil) {
					return
				}
			}
			if err != nil && !yield(Entry{}, &textfile.Error{Line: n, Err: err}) {
				return
			}
		}
		if err := lines.Err(); err != nil {
			yield(Entry{}, &textfile.Error{Line: n + 1, Err: err, Fatal: true})
		}
	}
}

func readTable(in io.Reader, otherwise Entry) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		t, err := textfile.NewReader(in, MaxLineBytes, heads())
		if err != nil {
			yield(Entry{}, err)
			return
		}
		for _, name := range t.Names() {
			if name != "" && !slices.Contains(Columns(), name) {
				yield(Entry{}, &textfile.Error{Line: t.HeadLine(), Fatal: true,
					Err: fmt.Errorf("column %q is unknown, so nothing was read; take it away, or name it as one of these: %s", name, strings.Join(Columns(), ","))})
				return
			}
		}
		for {
			line, cells, err := t.Read()
			if errors.Is(err, io.EOF) {
				return
			}
			var e Entry
			if err == nil {
				e = otherwise
				for i, name := range t.Names() {
					if err == nil && cells[i] != "" {
						err = e.set(name, cells[i])
					}
				}
				if err == nil && e.Whom == "" {
					err = errors.New("the column whom is empty")
				}
				if err != nil {
					err = &textfile.Error{Line: line, Err: err}
				}
			}
			var bad *textfile.Error
			if !yield(e, err) || errors.As(err, &bad) && bad.Fatal {
				return
			}
		}
	}
}

// set reads one cell that is not empty.
func (e *Entry) set(column, s string) (err error) {
	switch column {
	case "whom":
		e.Whom, err = ParseWhom(idn.Address(s))
	case "list":
		allow, known := verb(s)
		if !known {
			return fmt.Errorf("column list: %q is neither block nor allow", s)
		}
		e.Allow = allow
	case "account":
		e.Account, err = mail.ParseLogin(s)
	case "domain":
		e.Domain, err = mail.ParseDomain(idn.ToASCII(s))
	case "final":
		final, known := textfile.YesOrNo(s)
		if !known {
			return fmt.Errorf("column final: %q is neither yes nor no", s)
		}
		e.Final = final
	case "reason":
		e.Reason = s
	case "until":
		var t time.Time
		for _, form := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", time.DateOnly,
			"2006-01-02 15:04:05Z07:00", "2006-01-02T15:04:05Z0700", "2006/01/02", "2006/01/02 15:04"} {
			if t, err = time.Parse(form, s); err == nil {
				break
			}
		}
		e.Until = mail.At(t)
		if err != nil {
			err = fmt.Errorf("column until: %q is not a time; write it as 2026-12-31 or 2026-12-31T18:00:00Z", s)
		}
	}
	return err
}

func parseObject(line string, e Entry) ([]Entry, error) {
	if line == "" {
		return nil, nil
	}
	var o struct {
		Whom, List, Account, Domain, Reason, Until string
		Final                                      bool
	}
	if err := json.Unmarshal([]byte(line), &o); err != nil {
		return nil, err
	}
	e.Final = e.Final || o.Final
	for _, f := range [][2]string{{"whom", o.Whom}, {"list", o.List}, {"account", o.Account}, {"domain", o.Domain}, {"reason", o.Reason}, {"until", o.Until}} {
		if f[1] != "" {
			if err := e.set(f[0], f[1]); err != nil {
				return nil, err
			}
		}
	}
	if e.Whom == "" {
		return nil, errors.New("the field whom is missing")
	}
	return []Entry{e}, nil
}

// verb knows the words that other programs have for blocking and allowing.
func verb(s string) (allow, known bool) {
	s = strings.ToLower(s)
	switch {
	case slices.Contains([]string{"ok", "allow", "allowed", "permit", "accept", "relay", "pass", "whitelist", "allowlist"}, s):
		return true, true
	case slices.Contains([]string{"block", "blocked", "reject", "deny", "discard", "drop", "blacklist", "blocklist"}, s):
		return false, true
	}
	return false, len(s) == 3 && s[0] == '5' && strings.Trim(s, "0123456789") == "" // a reply's code
}

func parseLine(line string, e Entry) ([]Entry, error) {
	if line == "" || strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") || strings.HasPrefix(line, "//") {
		return nil, nil
	}
	words := strings.Fields(line)
	if list, by, ok := strings.Cut(strings.ToLower(words[0]), "_"); ok && (by == "from" || by == "auth") {
		return parseRule(list, words[1:], e)
	}
	whom, rest := words[0], strings.TrimSpace(line[len(words[0]):])
	if i := strings.IndexAny(whom, ",;"); i >= 0 {
		whom, rest = line[:i], strings.TrimSpace(line[i+1:])
	}
	for _, tag := range []string{"from:", "connect:"} { // Sendmail
		if len(whom) > len(tag) && strings.EqualFold(whom[:len(tag)], tag) {
			whom = whom[len(tag):]
		}
	}
	var err error
	if e.Whom, err = ParseWhom(idn.Address(whom)); err != nil {
		return nil, err
	}
	if words = strings.Fields(rest); len(words) > 0 {
		if strings.EqualFold(words[0], "dunno") {
			return nil, errors.New("DUNNO neither blocks nor allows")
		}
		if allow, known := verb(words[0]); known {
			e.Allow, rest = allow, strings.TrimSpace(rest[len(words[0]):])
		}
	}
	if rest = strings.Trim(rest, "#;, \t"); rest != "" {
		e.Reason = rest
	}
	return []Entry{e}, nil
}

// parseRule reads a line of SpamAssassin, which may name several.
func parseRule(list string, words []string, e Entry) (out []Entry, err error) {
	switch list {
	case "whitelist", "welcomelist", "def_whitelist":
		e.Allow = true
	case "blacklist", "blocklist":
		e.Allow = false
	default:
		return nil, fmt.Errorf("%s_from is not a list of senders", list)
	}
	for _, w := range words {
		if strings.HasPrefix(w, "#") {
			break
		}
		if e.Whom, err = ParseWhom(idn.Address(w)); err != nil {
			return out, err
		}
		out = append(out, e)
	}
	return out, nil
}
