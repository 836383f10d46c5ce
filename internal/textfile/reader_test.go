package textfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

// readAll reads a table and returns its column names, followed by one line for each record or error.
func readAll(r io.Reader) string {
	t, err := NewReader(r, 1<<20, MatchColumns([]string{"login", "a"}))
	if err != nil {
		return err.Error()
	}
	out := strings.Join(t.Names(), "|")
	for {
		line, cells, err := t.Read()
		switch {
		case errors.Is(err, io.EOF):
			return out
		case err != nil:
			out += "\n" + err.Error()
			if err.(*Error).Fatal {
				return out
			}
		default:
			out += fmt.Sprintf("\n%d: %s", line, strings.Join(cells, "|"))
		}
	}
}

func encodeUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, u := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func TestATableIsTheSameHoweverItWasSaved(t *testing.T) {
	const want = "login|reason\n2: jansen|Köln, 🎻\n3: piet|"
	plain := "login,reason\njansen,\"Köln, 🎻\"\npiet,\n"
	tabs := "login\treason\r\njansen\tKöln, 🎻\r\npiet\t\r\n"
	for format, text := range map[string]string{
		"plain":                       plain,
		"byte-order mark":             "\ufeff" + plain,
		"lines of Windows":            strings.ReplaceAll(plain, "\n", "\r\n"),
		"lines of a script there":     strings.ReplaceAll(plain, "\n", "\r\r\n"),
		"lines of old Macintosh":      strings.ReplaceAll(plain, "\n", "\r"),
		"Dutch Excel":                 "Login;Reason\r\njansen;Köln, 🎻\r\npiet;\r\n",
		"bars":                        "login | reason\njansen | Köln, 🎻\npiet |\n",
		"tabs":                        tabs,
		"UTF-16, little end first":    encodeUTF16(binary.LittleEndian, "\ufeff"+tabs),
		"UTF-16, big end first":       encodeUTF16(binary.BigEndian, "\ufeff"+tabs),
		"a last column without name":  "login,reason,\njansen,\"Köln, 🎻\",\npiet,,\n",
		"more separators than names":  "login,reason\njansen,\"Köln, 🎻\",,,\npiet,,,,\n",
		"no line end at the very end": strings.TrimSpace(plain),
		"blanks of a page around all": "\u200e login\u00a0,\u00a0reason\n\u200ejansen\u202f,\" Köln, 🎻\u00a0\"\n\ufeffpiet,\u00a0\n",
		"the same table twice":        plain + "\ufeffLogin,reason\n",
	} {
		for _, r := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			if got := readAll(r); got != want {
				t.Errorf("%s:\n%s\nwant\n%s", format, got, want)
			}
		}
	}
}

func TestEmptyRowsAndColumnsAreSkipped(t *testing.T) {
	for text, want := range map[string]string{
		"sep=;\na;b\n1;2\n":       "a|b\n3: 1|2",
		"\n,,\na,b\n,\n \n1,2\n":  "a|b\n6: 1|2",
		"a,,b\n1,,2\n":            "a||b\n2: 1||2",
		"a,,b\n1,x,2\n3,,4\n":     "a||b\nline 2: \"x\" is in column 2, which has no header\n3: 3||4",
		"a,b\n1\n1,2,3\n":         "a|b\nline 2: the record has 1 fields, but the header row has 2 columns\nline 3: the record has 3 fields, but the header row has 2 columns",
		"a,b\n1,K\xf6ln\n":        "a|b\nline 2: column b: \"K\\xf6ln\" is not UTF-8 text; save the file as \"CSV UTF-8\", or convert it with iconv",
		"a\tb\tc\n\t2\t3\n1\t\t3": "a|b|c\n2: |2|3\n3: 1||3",
		"":                        "EOF",
		",,\n":                    "EOF",
	} {
		if got := readAll(strings.NewReader(text)); got != want {
			t.Errorf("%q:\n%s\nwant\n%s", text, got, want)
		}
	}
}

func TestTitlesAboveHeaderAreSkipped(t *testing.T) {
	const table = "Login;reason\njansen;gone\n"
	for text, want := range map[string]string{
		"Customers, \"2026\"\n\n" + table:                 "login|reason\n4: jansen|gone",
		"Customers;\n;\n" + table:                         "login|reason\n4: jansen|gone",
		"# made: 2026-12-31, by us\r\nsep=;\r\n" + table:  "login|reason\n4: jansen|gone",
		"Who;Why\n" + table:                               "login|reason\n3: jansen|gone",
		"who;why\n1;2\n":                                  "who|why\n2: 1|2",
		"who;why\n" + strings.Repeat("1;2\n", 50) + table: "who|why" + formatRange("\n%d: 1|2", 2, 51) + "\n52: Login|reason\n53: jansen|gone",
		"login,x\na,#N/A\nb,'#N/A\nc,#SPAM!\n":            "login|x\nline 2: column 2: #N/A is a spreadsheet formula error; enter the actual value\n3: b|#N/A\n4: c|#SPAM!",
		"PK\x03\x04\x14\x00":                              "line 1: the file is a workbook or ZIP archive; if it is a spreadsheet, save the sheet as \"CSV UTF-8\"",
		"l\x00o\x00":                                      "line 1: the file is binary, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8",
		"\xff\xfe\x00\x00l":                               "line 1: the file is UTF-32; save it as UTF-8",
		"\x1f\x8b\x08":                                    "line 1: the file is compressed; decompress it first: zcat FILE | bsmtpd … -",
		"login\nlogin\n":                                  "login\nline 2: \"login\" may be a repeated header or a value; remove the line, or add a second column",
	} {
		if got := readAll(strings.NewReader(text)); got != want {
			t.Errorf("%q:\n%s\nwant\n%s", text, got, want)
		}
	}
}

func formatRange(format string, from, to int) (out string) {
	for i := from; i <= to; i++ {
		out += fmt.Sprintf(format, i)
	}
	return out
}

func FuzzTable(f *testing.F) {
	f.Add([]byte("login;quota\r\njansen;1\r\n"))
	f.Add([]byte(encodeUTF16(binary.LittleEndian, "\ufeffa\tb\n\"1\t2")))
	f.Add([]byte("sep=,\r\r\na,\"b\"\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := NewReader(strings.NewReader(string(b)), 1<<16, MatchColumns([]string{"login", "a"}))
		last := 0
		for err == nil {
			var line int
			var cells []string
			if line, cells, err = r.Read(); err == nil && (len(cells) != len(r.Names()) || line <= last) {
				t.Fatalf("line %d after %d: %q for %q", line, last, cells, r.Names())
			}
			var lineErr *Error
			if errors.As(err, &lineErr) && !lineErr.Fatal {
				err = nil
				continue
			}
			last = line
		}
	})
}

func TestASmallFileIsReadWhole(t *testing.T) {
	const want = "a secret\nü\n"
	for format, text := range map[string]string{
		"plain": want, "Notepad": "\ufeffa secret\r\nü\r\n", "PowerShell": encodeUTF16(binary.LittleEndian, "\ufeffa secret\r\nü\r\n"),
	} {
		if got, err := Decode([]byte(text)); err != nil || string(got) != want {
			t.Errorf("%s: %q, %v", format, got, err)
		}
	}
	if _, err := Decode([]byte("a\x00b")); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
		t.Errorf("UTF-16 without a byte order mark: %v", err)
	}
	if got, err := Decode(nil); err != nil || len(got) != 0 {
		t.Errorf("nothing: %q, %v", got, err)
	}
}

func TestToUTF8DecodesWindows1252(t *testing.T) {
	for input, want := range map[string]string{"M\xfcller \x80": "Müller €", "Müller €": "Müller €", "\ufeffMüller": "Müller", "": ""} {
		if got := ToUTF8(input); got != want {
			t.Errorf("%q is %q, not %q", input, got, want)
		}
	}
}

func TestCutOffUTF16IsRejected(t *testing.T) {
	text := encodeUTF16(binary.LittleEndian, "\ufefflogin,route\njansen,192.0.2.251")
	if got := readAll(strings.NewReader(text[:len(text)-1])); !strings.Contains(got, "line 2: column route") {
		t.Error(got)
	}
}
