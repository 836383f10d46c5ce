package sending

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

func emptyDirectory(t testing.TB) directory.Reader {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return directory.Reader{R: store}
}

func mergedForwards(dir directory.Reader, text string) (rows []forwardRow, err error) {
	file, err := scanForwardFile(func() io.Reader { return strings.NewReader(text) }, dir)
	if err != nil {
		return nil, err
	}
	for row, err := range file.forwards(nil) {
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// forwardFiles maps files to a description of their forwards.
var forwardFiles = map[string]string{
	// Exports of phpMyAdmin, mysql --batch, mysql --table and psql.
	"\"address\",\"goto\",\"domain\",\"active\"\n\"a@a.nl\",\"b@b.nl,A@a.nl\",\"a.nl\",\"1\"\n": "a@a.nl [b@b.nl] keep",

	"address\tgoto\tactive\n@a.nl\tb@b.nl,c@b.nl\t1\na@a.nl\tb@b.nl\t0\n":               "@a.nl [b@b.nl c@b.nl]; inactive",
	"+---+---+\n| address | goto |\n+---+---+\n| a@a.nl | b@b.nl,c@b.nl |\n+---+---+\n": "a@a.nl [b@b.nl c@b.nl]",
	" address | goto | active \n----+----+----\n a@a.nl | b@b.nl | t\n(1 row)\n\n":      "a@a.nl [b@b.nl]",

	"address,goto\na@a.nl,a@a.nl\n":                             "mailbox",
	"address,goto\na@a.nl,\"a@a.nl,a#a.nl@away.nl\"\n":          "mailbox",
	"address,goto\na@a.nl,\"b#c@b.nl,b#a.nl@autoreply.a.nl\"\n": "a@a.nl [b#c@b.nl]",
	"from,to\na@a.nl,a#a.nl@autoreply.a.nl\n":                   "a@a.nl [a#a.nl@autoreply.a.nl]",
	"from,to,address,action\na@a.nl,b@b.nl,c@b.nl,x\n":          "a@a.nl [b@b.nl]",

	"from,to\na@a.nl,b@b.nl\nx@a.nl,b@b.nl\nA@A.nl,c@b.nl\na@a.nl,a@a.nl\n": "x@a.nl [b@b.nl]; a@a.nl [b@b.nl c@b.nl] keep",
	"from,to\na@a.nl,b@b.nl\na@a.nl,b@b.nl\n":                               "a@a.nl [b@b.nl]; a@a.nl [b@b.nl]",
	"from,to,kind\na@a.nl,b@b.nl,user\na@a.nl,c@b.nl,provider\n":            "a@a.nl [c@b.nl]; a@a.nl [b@b.nl]",
	"address,goto,active\na@a.nl,b@b.nl,true\na@a.nl,c@b.nl,false\n":        "a@a.nl [b@b.nl]; inactive",
	"address,goto,active\na@a.nl,b@b.nl,1\na@a.nl,c@b.nl,\n":                "error; error",
	"address,goto\na@a.nl,b@b.nl\na@a.nl,\n":                                "error; error",
	"from,to,keep\na@a.nl,b@b.nl,yes\na@a.nl,c@b.nl,no\n":                   "error; error",
}

func TestRowsBecomeForwards(t *testing.T) {
	dir := emptyDirectory(t)
	for text, want := range forwardFiles {
		rows, err := mergedForwards(dir, text)
		var got []string
		for _, row := range rows {
			switch {
			case row.isInactive:
				got = append(got, "inactive")
			case row.err != nil:
				got = append(got, "error")
			case row.isPlainMailbox():
				got = append(got, "mailbox")
			case row.Keep:
				got = append(got, fmt.Sprint(row.from, " ", row.To, " keep"))
			default:
				got = append(got, fmt.Sprint(row.from, " ", row.To))
			}
		}
		if err != nil || strings.Join(got, "; ") != want {
			t.Errorf("%q: %q, want %q (%v)", text, got, want, err)
		}
	}
}

// Every destination of an active row is in a forward of its address, or the row is reported.
func FuzzReadForwards(f *testing.F) {
	f.Add("from,to,keep\na@a.example,\"b@b.example, \"\"c d\"\"@b.example\",yes\n'@a.example,'@b.example,\n")
	f.Add("From;To\r\na@a.example\r\n\"")
	for text := range forwardFiles {
		f.Add(text)
	}
	dir := emptyDirectory(f)
	f.Fuzz(func(t *testing.T, text string) {
		forwards, err := mergedForwards(dir, text)
		if err != nil {
			if _, ok := errors.AsType[*textfile.Error](err); !ok {
				t.Errorf("error without a line number: %v", err)
			}
			return
		}
		for row := range readForwardRows(strings.NewReader(text), nil) {
			covers := func(forward forwardRow) bool {
				if forward.err != nil || forward.isInactive {
					return forward.line == row.line
				}
				isMissing := func(to mail.Address) bool { return !slices.Contains(forward.To, to) }
				return forward.address() == row.address() && !slices.ContainsFunc(row.To, isMissing)
			}
			if row.line < 2 || !slices.ContainsFunc(forwards, covers) {
				t.Errorf("line %d is lost: %+v", row.line, forwards)
			}
		}
	})
}
