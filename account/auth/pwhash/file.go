package pwhash

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/internal/textfile"
)

// Line is one line of a password file.
type Line struct {
	Number  int
	Name    string
	Hash    string    // as written in the file; see Import
	Expires time.Time // when shadow(5) disables the login; zero if never
}

const maxLineBytes = 64 << 10

// radiusPassword matches a password attribute in FreeRADIUS's users(5).
var radiusPassword = regexp.MustCompile(`(?im)^[^#:\n]*\s[a-z0-9]+-Password\s*[:=]?=`)

// ReadFile iterates over a password file from another system: shadow, htpasswd, Dovecot's passwd-file, or a table
// whose header row names a login column and a hash column. Errors are of type *textfile.Error, and iteration
// continues unless Fatal is set. Errors never quote a value. The Line that accompanies an error has its Name set if
// the name could be read.
func ReadFile(file io.Reader, warn textfile.WarnFunc) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		in := bufio.NewReaderSize(textfile.NewDecoder(file), maxLineBytes)
		peeked, _ := in.Peek(maxLineBytes)
		prefix := string(peeked)
		switch {
		case textfile.IsLDIF(prefix), radiusPassword.MatchString(prefix):
			yield(Line{}, &textfile.Error{Line: 1, Fatal: true,
				Err: errors.New("LDIF and FreeRADIUS users files are not supported; convert the file to LOGIN:HASH lines, or authenticate against RADIUS (auth.radius)")})
		case headerMatcher().HasHeader(prefix) || startsAsTable(prefix):
			readTable(in, warn, yield)
		default:
			readPasswd(in, yield)
		}
	}
}

// startsAsTable reports whether the first entry has no colon before another separator.
func startsAsTable(prefix string) bool {
	for line := range textfile.Lines(strings.NewReader(prefix), maxLineBytes) {
		i := strings.IndexAny(line.Text, ":,;\t|")
		return i < 0 || line.Text[i] != ':'
	}
	return false
}

func readPasswd(in io.Reader, yield func(Line, error) bool) {
	for text, err := range textfile.Lines(in, maxLineBytes) {
		var line Line
		if err == nil {
			if line, err = parsePasswdLine(text); err != nil {
				err = &textfile.Error{Line: text.Number, Err: err}
			}
		}
		if !yield(line, err) {
			return
		}
	}
}

// parsePasswdLine reads NAME:HASH, and checks the further fields of shadow(5) or of Dovecot's
// user:password:uid:gid:gecos:home:shell:extra_fields.
func parsePasswdLine(text textfile.Line) (Line, error) {
	name, rest, ok := strings.Cut(text.Text, ":")
	if !ok {
		return Line{Number: text.Number}, errors.New("missing colon between login and hash")
	}
	line := Line{Number: text.Number, Name: name, Hash: rest}
	if strings.HasPrefix(rest, scramPrefix) { // a SCRAM hash contains colons
		return line, nil
	}
	fields := strings.Split(rest, ":")
	line.Hash, fields = fields[0], fields[1:]
	upper := strings.ToUpper(line.Hash)
	cleartext := strings.HasPrefix(upper, "{PLAIN}") || strings.HasPrefix(upper, "{CLEAR}") || strings.HasPrefix(upper, "{CLEARTEXT}")
	isText := func(s string) bool { return strings.Trim(s, "-0123456789") != "" }
	switch {
	case cleartext && len(fields) == 0 && strings.TrimRight(text.Raw, " \t") != text.Raw:
		return line, errors.New("the line ends in white space; remove it, or add a colon if it is part of the password")
	case cleartext && len(fields) == 1 && fields[0] != "":
		return line, errors.New("the password may contain a colon; encode it as {PLAIN.B64}, or remove the last field")
	case len(fields) == 7 && !slices.ContainsFunc(fields, isText): // shadow(5) format
		line.Expires = shadowExpiry(fields)
	case len(fields) > 5:
		for extra := range strings.FieldsSeq(strings.Trim(strings.Join(fields[5:], ":"), ":")) {
			if !strings.HasPrefix(extra, "userdb_") {
				return line, errors.New("extra fields such as nologin or allow_nets restrict the login and cannot be imported; remove all but the userdb_ fields, or the line")
			}
		}
	}
	return line, nil
}

// shadowExpiry returns the account expiration date or the end of the password inactivity period, whichever is
// earlier, or zero if there is neither. fields are those after the hash in shadow(5).
func shadowExpiry(fields []string) time.Time {
	days := func(i int) int64 {
		n, err := strconv.ParseInt(fields[i], 10, 32)
		if err != nil {
			return -1
		}
		return n
	}
	changed, maxAge, inactivity, expires := days(0), days(2), days(4), days(5)
	if end := changed + maxAge + inactivity; changed > 0 && maxAge >= 0 && inactivity >= 0 && (expires <= 0 || end < expires) {
		expires = end
	}
	if expires <= 0 {
		return time.Time{}
	}
	return time.Unix(expires*24*60*60, 0).UTC()
}

// restrictingColumn matches the names of columns that may disable a login, and whose values have no fixed meaning.
// It matches whole names, because user tables also have unrelated columns such as token_validity.
var restrictingColumn = regexp.MustCompile(`(?i)^(status|suspended|deleted|(account[ _-]?)?expir.*|(valid[ _-]?)?until|valid[ _-]?to)$`)

// Recognized column names, in order of preference.
var (
	nameColumns     = []string{"login", "username", "user name", "user_name", "user", "account", "gebruiker", "gebruikersnaam", "email", "e-mail", "name"}
	hashColumns     = []string{"hash", "password hash", "password_hash", "password", "passwd", "secret", "wachtwoord"}
	enabledColumns  = []string{"active", "enabled"}
	disabledColumns = []string{"inactive", "disabled", "locked"}
)

// headerMatcher returns a matcher for the header row of a password table.
func headerMatcher() textfile.HeaderMatcher { return textfile.MatchColumns(nameColumns, hashColumns) }

// tableSchema selects the columns to read: the login, the hash, and the columns that qualify them.
func tableSchema(t *textfile.Reader) (textfile.Schema, error) {
	var schema textfile.Schema
	present := func(name string) bool { return slices.Contains(t.Names(), name) }
	for _, names := range [][]string{nameColumns, hashColumns} {
		i := slices.IndexFunc(names, present)
		if i < 0 {
			return schema, &textfile.Error{Line: t.HeaderLine(), Fatal: true, Err: errors.New("expected LOGIN:HASH lines, or a header row with the columns login and hash")}
		}
		schema.Names = append(schema.Names, names[i])
	}
	if i := slices.IndexFunc(t.Names(), restrictingColumn.MatchString); i >= 0 {
		return schema, &textfile.Error{Line: t.HeaderLine(), Fatal: true,
			Err: fmt.Errorf("column %q may disable logins, so nothing was read; remove the disabled lines, and put # before the column's name", t.Names()[i])}
	}
	for _, name := range slices.Concat([]string{"domain"}, enabledColumns, disabledColumns) {
		if present(name) {
			schema.Names = append(schema.Names, name)
		}
	}
	return schema, nil
}

func readTable(in io.Reader, warn textfile.WarnFunc, yield func(Line, error) bool) {
	var schema textfile.Schema
	var indexes []int
	t, err := textfile.NewReader(in, maxLineBytes, headerMatcher())
	if err == nil {
		t.HideValues()
		schema, err = tableSchema(t)
	}
	if err == nil {
		indexes, err = t.Match(schema, warn)
	}
	if err != nil {
		if !errors.Is(err, io.EOF) {
			yield(Line{}, err)
		}
		return
	}
	for {
		n, cells, err := t.Read()
		if errors.Is(err, io.EOF) {
			return
		}
		var line Line
		if err == nil {
			if line, err = parseRow(schema.Names, indexes, cells); err != nil {
				err = &textfile.Error{Line: n, Err: err}
			}
			line.Number = n
		}
		var lineErr *textfile.Error
		if !yield(line, err) || errors.As(err, &lineErr) && lineErr.Fatal {
			return
		}
	}
}

// parseRow parses a table row. indexes maps each cell to its position in names, which comes from tableSchema.
func parseRow(names []string, indexes []int, cells []string) (line Line, err error) {
	line.Name, line.Hash = cells[slices.Index(indexes, 0)], cells[slices.Index(indexes, 1)]
	for k := 2; k < len(names); k++ {
		cell := cells[slices.Index(indexes, k)]
		yes, known := textfile.ParseBool(cell)
		switch {
		case names[k] == "domain":
			if cell != "" && !strings.Contains(line.Name, "@") {
				line.Name += "@" + cell
			}
		case !known:
			err = fmt.Errorf("column %s must be yes or no", names[k])
		case yes != slices.Contains(enabledColumns, names[k]):
			err = fmt.Errorf("column %s marks the login as disabled; remove the line", names[k])
		}
	}
	return line, err
}
