package lists

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

func TestReadFileFormats(t *testing.T) {
	for name, c := range map[string]struct{ file, want string }{
		"one on a line":     {"# my enemies\r\nSpammer@example.net\r\n\r\n@example.org\r\n", "block spammer@example.net\nblock example.org\n"},
		"Postfix":           {"192.0.2.0/24  REJECT  too much\nfriend.example OK\n198.51.100.7\t550 go away\nx.example DUNNO\n", "block 192.0.2.0/24 too much\nallow friend.example\nblock 198.51.100.7 go away\nline 4: DUNNO neither blocks nor allows\n"},
		"Sendmail":          {"Connect:192.0.2.1 REJECT\nFrom:anna@example.net OK\n", "block 192.0.2.1\nallow anna@example.net\n"},
		"SpamAssassin":      {"whitelist_from *@example.net anna@example.org\nblacklist_from b@example.com # no\nscore_from x\n", "allow example.net\nallow anna@example.org\nblock b@example.com\nline 3: score_from is not a list of senders\n"},
		"networks":          {"; Spamhaus DROP\n192.0.2.0/24 ; SBL1\n2001:db8::/32 ; SBL2\n", "block 192.0.2.0/24 SBL1\nblock 2001:db8::/32 SBL2\n"},
		"a table":           {"Whom;List;Reason;Until;Account\r\nanna@example.net;allow;she pays;2026-12-31;Jansen\r\nno body;;;;\r\n;block;;;\r\nb@c;maybe;;;\r\n", "allow anna@example.net for jansen she pays until 2026-12-31\nline 3: \"no body\" is not an email address, domain, IP address or network: domain \"no body\": label \"no body\" contains invalid character ' '\nline 4: the column \"whom\" is empty\nline 5: column list: \"maybe\" is neither block nor allow\n"},
		"a table of Excel":  {"sep=;\r\nwhom;list\r\nanna@example.net;allow\r\n", "allow anna@example.net\n"},
		"an unknown column": {"whom,colour\na@b,red\n", "block a@b\n"},
		"JSON lines":        {`{"whom":"a@b","list":"allow","final":true}` + "\n" + `{"list":"allow"}` + "\n", "allow a@b\nline 2: the field \"whom\" is missing\n"},
		"titles above":      {"Blocked senders, December\n\nWhom;Final;Until\ncafé.example;WAAR;2026/12/31\nb@c;maybe;\n", "block xn--caf-dma.example until 2026-12-31\nline 5: column final: \"maybe\" is neither yes nor no\n"},
		"blanks of a page":  {"\u00a0@bücher.example\u00a0\u200e\n", "block xn--bcher-kva.example\n"},
		"nothing":           {"", ""},
	} {
		var got strings.Builder
		for e, err := range ReadFile(strings.NewReader(c.file), Entry{}, nil) {
			if err != nil {
				got.WriteString(err.Error() + "\n")
				continue
			}
			got.WriteString(e.Action() + " " + string(e.Pattern))
			if e.Account != "" {
				got.WriteString(" for " + string(e.Account))
			}
			if e.Reason != "" {
				got.WriteString(" " + e.Reason)
			}
			if e.Until != 0 {
				got.WriteString(" until " + e.Until.Std().Format(time.DateOnly))
			}
			got.WriteString("\n")
		}
		if got.String() != c.want {
			t.Errorf("%s:\n%swant\n%s", name, got.String(), c.want)
		}
	}
}

func TestWhatWasExportedIsImported(t *testing.T) {
	e := Entry{Pattern: "192.0.2.0/24", Allow: true, Reason: `he said "stop", twice`, Until: mail.At(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)), Final: true}
	var file strings.Builder
	w := csv.NewWriter(&file)
	w.Write(Columns())
	w.Write(e.Cells())
	w.Flush()
	for got, err := range ReadFile(strings.NewReader(file.String()), Entry{}, nil) {
		if got.Entry != e || err != nil {
			t.Errorf("%+v, %v\n%s", got, err, file.String())
		}
	}
}

// For any input, reading terminates and yields only canonical patterns.
func FuzzFile(f *testing.F) {
	f.Add("whom;list;until\na@b;allow;2026-12-31\n")
	f.Add("192.0.2.0/24 REJECT no\nwhitelist_from a@b *@c.example\n")
	f.Add(`{"whom":"a@b","until":"2026-12-31"}`)
	f.Add("a.example\n  OK\nif 192.0.2.0/24\nConnect:192.0.2.1 ERROR:550 no\nendif\nb@c;allow;why\n")
	f.Fuzz(func(t *testing.T, file string) {
		for e, err := range ReadFile(strings.NewReader(file), Entry{}, nil) {
			if err != nil {
				continue
			}
			if reparsed, err := ParsePattern(string(e.Pattern)); reparsed != e.Pattern || err != nil {
				t.Fatalf("%q is read as %q, %v", e.Pattern, reparsed, err)
			}
		}
	})
}

func TestOnlyUnderstoodLinesBecomeEntries(t *testing.T) {
	for file, want := range map[string][]string{
		"a.example FILTER smtp:[127.0.0.1]:10025":                {"line 1: FILTER neither"},
		"a.example permit_auth_destination":                      {`line 1: "permit_auth_destination" is not an action`},
		"a.example 450 later":                                    {"line 1: 450 neither"},
		"a.example 550":                                          {"line 1: the number 550 without text means OK"},
		"a.example\n# why\n\n  OK\nb.example":                    {"1 allow a.example", "5 block b.example"},
		"a.example REJECT see\n\tb.example for more":             {"1 block a.example see b.example for more"},
		"a.example REJECT\n  b.example OK":                       {"line 2: this indented line", "1 block a.example"},
		"  a.example OK\n  b.example OK":                         {"1 allow a.example", "2 allow b.example"},
		"a.example\n b.example":                                  {"1 block a.example", "2 block b.example"},
		"a.example # friend\n  OK":                               {"1 block a.example friend", `line 2: "OK" is not an address`},
		"Spammers\n.xyz\ntop REJECT":                             {`line 1: "Spammers" is not an address`, "2 block xyz", "3 block top"},
		"a@b.example, c@d.example":                               {`line 1: "c@d.example" may be a second entry`},
		"a.example ; allow ; pays\nb.example,pays,allow":         {"1 allow a.example pays", `line 2: "allow" may be an action`},
		"!192.0.2.0/24 REJECT\n/spam/ REJECT":                    {"line 1: negated", "line 2: regular expressions"},
		"if 192.0.2.0/24\n192.0.0.0/16 REJECT\nendif\na.example": {"line 1: conditions", "line 2: conditions", "4 block a.example"},
		"Connect:a.example REJECT\nTo:a@b.example REJECT\nFrom:c.example ERROR:550 no": {"line 1: use Connect:", "line 2: the line is about a recipient", "3 block c.example no"},
		"whitelist_from_rcvd a@b.example mx.example\nblacklist_from a@b.example too":   {`line 1: "whitelist_from_rcvd" is not an address`, `line 2: "too" is not an address`},
		`{"whom":"a@b","action":"allow"}`:                                              {`line 1: field "action" says "allow"`},
		"whom,action\na@b,OK":                                                          {`line 1: column "action" is unknown but resembles "list"`},
		"whom,verdict\na@b,OK":                                                         {`line 2: column "verdict" says "OK"`},
		"whom,until\na@b,01/02/2027":                                                   {`line 2: column until: "01/02/2027" is ambiguous`},
	} {
		var got []string
		for line, err := range ReadFile(strings.NewReader(file), Entry{}, nil) {
			if err != nil {
				got = append(got, err.Error())
				continue
			}
			got = append(got, fmt.Sprint(line.Number, " ", line.Action(), " ", line.Pattern, " ", line.Reason))
		}
		if !slices.EqualFunc(got, want, strings.HasPrefix) {
			t.Errorf("%q:\n got %q\nwant %q", file, got, want)
		}
	}
}

func TestUnknownJSONFieldsAreIgnoredUnlessTheyMayChangeTheEntry(t *testing.T) {
	const file = `{"whom":"a@b","id":1,"by":"root","at":"2026-01-01T00:00:00Z"}
{"Whom":"c@d","id":2,"action":"block","expires":null,"reason_code":"x"}
{"whom":"e@f","expires":"2030-01-01"}
{"whom":"g@h","customer":"jansen"}
{"whom":"i@j","allow":true}
{"whom":"k@l","list":"allow","type":"address","#customer":"jansen"}
{"whom":"m@n","for":"jansen"}
`
	want := []string{
		`1: field "id" is ignored`, "block a@b",
		`2: field "action" is ignored`, `2: field "expires" is ignored`, `2: field "reason_code" is ignored`, "block c@d",
		`line 3: field "expires" is unknown but resembles "until"`,
		`line 4: field "customer" is unknown but resembles "account"`,
		`line 5: field "allow" is unknown but resembles "list"`,
		`6: field "#customer" is ignored`, `6: field "type" is ignored`, "allow k@l",
		`line 7: field "for" is unknown but resembles "account"`,
	}
	var got []string
	warn := func(line int, text string) { got = append(got, fmt.Sprintf("%d: %s", line, text)) }
	for line, err := range ReadFile(strings.NewReader(file), Entry{}, warn) {
		if err != nil {
			got = append(got, err.Error())
			continue
		}
		got = append(got, line.Action()+" "+string(line.Pattern))
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}
