package pwhash

import (
	"bufio"
	"errors"
	"io"
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/textfile"
)

// Line is one line of a password file.
type Line struct {
	Number int
	Name   string
	Hash   string // as it stands there; see Brought
}

const maxLine = 64 << 10

// ReadFile reads files of passwords as other systems have them: shadow, htpasswd, Dovecot's
// passwd-file (NAME:HASH, whatever follows), and tables whose first line names a column for the login
// and one for the hash. An error is a *textfile.Error; unless that is Fatal, the next line can be read.
func ReadFile(file io.Reader) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		in := bufio.NewReaderSize(textfile.Text(file), maxLine)
		if begin, _ := in.Peek(4 << 10); heads().In(string(begin)) {
			readTable(in, 0, yield)
			return
		}
		skipped := 0
		for {
			line, err := peekLine(in)
			if text := textfile.Trim(line); text != "" && text[0] != '#' {
				if i := strings.IndexAny(text, ":,;\t|"); i >= 0 && text[i] == ':' {
					readColons(in, skipped, yield)
				} else {
					readTable(in, skipped, yield)
				}
				return
			}
			if err != nil {
				return
			}
			in.Discard(len(line))
			skipped++
		}
	}
}

// peekLine gives the next line with its end, as far as it fits.
func peekLine(in *bufio.Reader) (string, error) {
	for n := 256; ; n *= 2 {
		b, err := in.Peek(min(n, maxLine))
		if i := slices.Index(b, '\n'); i >= 0 {
			return string(b[:i+1]), nil
		}
		if err != nil || n >= maxLine {
			return string(b), err
		}
	}
}

func readColons(in *bufio.Reader, above int, yield func(Line, error) bool) {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLine)
	n := above
	for lines.Scan() {
		n++
		text := textfile.Trim(lines.Text())
		if text == "" || text[0] == '#' {
			continue
		}
		name, hash, ok := strings.Cut(text, ":")
		if !strings.HasPrefix(hash, scramBegins) { // which has colons itself
			hash, _, _ = strings.Cut(hash, ":")
		}
		var err error
		if !ok {
			err = &textfile.Error{Line: n, Err: errors.New("there is no colon between a login and a hash")}
		}
		if !yield(Line{n, name, hash}, err) {
			return
		}
	}
	if err := lines.Err(); err != nil {
		yield(Line{}, &textfile.Error{Line: n + 1, Err: err, Fatal: true})
	}
}

// Columns of tables, as people name them.
var (
	nameColumns = []string{"login", "username", "user", "account", "name", "email", "gebruiker", "gebruikersnaam"}
	hashColumns = []string{"hash", "password", "passwd", "secret", "wachtwoord"}
)

// heads tells the first line of a table.
func heads() textfile.Columns { return textfile.With(nameColumns, hashColumns) }

func readTable(in io.Reader, above int, yield func(Line, error) bool) {
	fatal := func(err error) {
		var bad *textfile.Error
		if !errors.As(err, &bad) {
			bad = &textfile.Error{Line: 1, Err: err}
		}
		yield(Line{}, &textfile.Error{Line: above + bad.Line, Err: bad.Err, Fatal: true})
	}
	t, err := textfile.NewReader(in, maxLine, heads())
	if err != nil {
		fatal(err)
		return
	}
	column := func(names []string) int {
		for _, name := range names {
			if i := slices.Index(t.Names(), name); i >= 0 {
				return i
			}
		}
		return -1
	}
	name, hash := column(nameColumns), column(hashColumns)
	if name < 0 || hash < 0 {
		fatal(errors.New("the lines are to read LOGIN:HASH, or the first line to name the columns login and hash"))
		return
	}
	for {
		n, cells, err := t.Read()
		var bad *textfile.Error
		switch {
		case errors.Is(err, io.EOF):
			return
		case errors.As(err, &bad) && !bad.Fatal:
			if !yield(Line{}, &textfile.Error{Line: above + bad.Line, Err: bad.Err}) {
				return
			}
		case err != nil:
			fatal(err)
			return
		case !yield(Line{above + n, cells[name], cells[hash]}, nil):
			return
		}
	}
}
