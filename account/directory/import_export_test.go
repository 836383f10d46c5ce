package directory

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// readAll parses text and returns one line per record or error.
func readAll(text string, f Format) string {
	var out []string
	for rec, err := range ReadRecords(strings.NewReader(text), "f", f, ExtraColumns{}) {
		if err != nil {
			out = append(out, "error "+err.Error())
			continue
		}
		line := fmt.Sprintf("%s quota=%d", rec.Account.Login, rec.Account.Quota)
		for _, d := range rec.Domains {
			line += fmt.Sprintf(" %s(%s)=%s", d.Domain.Name, d.Domain.Login, d.Domain.Route)
		}
		out = append(out, line)
	}
	return strings.Join(out, "\n")
}

// formatRecord formats a record's account and domains for comparison.
func formatRecord(r Record) string {
	allowance := r.getAllowance()
	r.Account.Allowance = nil // a pointer prints as its address
	var domains []Domain
	for _, d := range r.Domains {
		domains = append(domains, d.Domain)
	}
	return fmt.Sprintf("%+v %+v%s", r.Account, domains, allowance)
}

func domainRecords(domains ...Domain) (out []DomainRecord) {
	for _, d := range domains {
		out = append(out, DomainRecord{Domain: d})
	}
	return out
}

func TestImportReportsErrorsWithLineNumbers(t *testing.T) {
	for _, c := range []struct {
		name, text string
		format     Format
		want       string
	}{
		{"a file as people write it", "\ufeffLogin, domains ,quota\njansen,jansen.example jansen2.example=mail.x:26,20MiB\n\npiet,,\n", FormatCSV,
			"jansen quota=20971520 jansen.example(jansen)= jansen2.example(jansen)=mail.x:26\npiet quota=0"},
		{"unknown columns", "Login;Colour;Quota;Phone\nx;red;1MB;1\n", FormatCSV, "x quota=1000000"},
		{"a misspelled column", "login,qouta\nx,1MB\n", FormatCSV,
			`error f:1: column "qouta" is unknown but resembles "quota", so nothing was read; rename it and check its values, or put # before its name to ignore it`},
		{"a column twice", "login,login\n", FormatCSV, `error f:1: column "login" appears twice`},
		{"no login", "plan\nfree\n", FormatCSV, `error f:1: the column login is missing`},
		{"a wrong line among good ones", "login,plan\na,free\nb,gold\nc\nd,paid\n", FormatCSV,
			"a quota=0\nerror f:3: plan \"gold\" is unknown; use free or paid\nerror f:4: the record has 1 fields, but the header row has 2 columns\nd quota=0"},
		{"a misplaced quote", "login\na\nb\"b\nc\n", FormatCSV, "a quota=0\nerror f:3: bare \" in non-quoted-field\nc quota=0"},
		{"a quote over lines", "login,inactive\na,\"x\ny\"\nb,gone\n", FormatCSV,
			"error f:2: the reason for deactivation must be one line of UTF-8 text\nb quota=0"},
		{"as a Dutch spreadsheet saves it", "Klanten van december;;;\r\n;;;\r\nLogin;Quota;Filtered;Inactive\r\nJANSEN;52.428.800;WAAR;ONWAAR\r\nPiet\u00a0;1,5 GiB;FALSE;\r\nTotaal;1.663.041.536;;\r\n", FormatCSV,
			"jansen quota=52428800\npiet quota=1610612736\n" +
				`error f:6: column login: "Totaal" looks like a totals row; remove the line, or write the login in lower case`},
		{"lists as people write them", "login,quota,domains\na,0,\"café.example, b.example; c.example\u00a0d.example=bücher.example:26\"\n", FormatCSV,
			"a quota=0 xn--caf-dma.example(a)= b.example(a)= c.example(a)= d.example(a)=xn--bcher-kva.example:26"},
		{"values that can mean two things", "login,quota,inactive\na,50,\nb,1.500GB,\nc,,-\nd,0,#4711\ntotal,5000B,\n", FormatCSV,
			"error f:2: column quota: \"50\" has no unit; use 50MiB, or 50B if you really mean bytes\n" +
				"error f:3: column quota: \"1.500GB\" is ambiguous (decimal or thousands separator); use a whole number, such as 1500MiB\n" +
				"error f:4: column inactive: \"-\" is ambiguous; write yes, no, or the reason why the account is inactive\nd quota=0\ntotal quota=5000"},
		{"a title in a Windows encoding", "Klanten in K\xf6ln\nlogin,inactive\na,K\xf6ln\nb,\n", FormatCSV,
			"error f:3: column inactive: \"K\\xf6ln\" is not UTF-8 text; save the file as \"CSV UTF-8\", or convert it with iconv\nb quota=0"},
		{"nothing", "", FormatCSV, ""},
		{"JSON lines", `{"login":"jansen","quota":"1GiB","route":"mail.x:26/require","domains":[{"domain":"jansen.example","route":"192.0.2.1"}]}` + "\n\n" + `{"login":"piet","quota":5,"version":7}`, FormatJSONLines,
			"jansen quota=1073741824 jansen.example(jansen)=192.0.2.1\npiet quota=5"},
		{"JSON of a program that means it", `{"login":"a","inactive":"-","quota":5}` + "\n" + `{"login":"b","quota":"5"}`, FormatJSONLines,
			"a quota=5\nerror f:2: \"5\" has no unit; use 5MiB, or 5B if you really mean bytes"},
		{"wrong JSON", "{\"login\":\"a\",\"colour\":1}\n{\"login\":\"b\"} x\n[]\n{\"login\":\"c\"}", FormatJSONLines,
			"error f:1: json: unknown field \"colour\"\nerror f:2: unexpected data after the JSON object\nerror f:3: unexpected JSON array for the record; write it as in an export\nc quota=0"},
		{"an unknown format", "", "xml", `error f:0: format "xml" is unknown; use csv or jsonl`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := readAll(c.text, c.format); got != c.want {
				t.Fatalf("got\n%s\nwant\n%s", got, c.want)
			}
		})
	}
}

func TestARecordHasAGreatestLength(t *testing.T) {
	for format, text := range map[Format]string{
		FormatCSV:       "login\n\"" + strings.Repeat("a\n", MaxRecordBytes),
		FormatJSONLines: `{"login":"` + strings.Repeat("a", MaxRecordBytes),
	} {
		got := readAll(text, format)
		if !strings.Contains(got, "longer than 4MiB") || strings.Contains(got, "\n") {
			t.Errorf("%s: %.200s", format, got)
		}
	}
}

func TestWhatIsExportedCanBeImported(t *testing.T) {
	full := Account{Login: "jansen", Plan: PlanPaid, Quota: 1 << 30, Contact: `"a b"@example.nl`, Locale: LocaleNL, Inactive: `not "paid", twice`,
		Access: AccessADSL, Route: nexthop.Route{Host: "2001:db8::1", Port: 26, TLS: nexthop.TLSVerify}, Aliases: []string{"info", "jörg"}, Filtered: true}
	withAddresses("192.0.2.1", "2001:db8::2")(&full)
	recs := []Record{
		{Account: full, Domains: domainRecords([]Domain{{Name: "a.example", Login: "jansen"}, {Name: "b.example", Login: "jansen", Route: nexthop.Route{Host: "b", Port: 1}}}...)},
		{Account: Account{Login: "piet", Plan: PlanFree, Locale: LocaleEN, Contact: "xn--caf-dma@xn--caf-dma.example"}, Domains: domainRecords([]Domain{{Name: "mail_1.xn--caf-dma.example", Login: "piet"}}...)},
	}
	for _, format := range []Format{FormatCSV, FormatJSONLines} {
		var buf bytes.Buffer
		w, err := NewRecordWriter(&buf, format, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range recs {
			if err := w.Write(r); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Flush(); err != nil {
			t.Fatal(err)
		}
		text := buf.String()
		if format == FormatCSV && !strings.Contains(text, ",1GiB,") {
			t.Errorf("a size without its unit in\n%s", text)
		}
		i := 0
		for got, err := range ReadRecords(&buf, "f", format, ExtraColumns{}) {
			if err != nil {
				t.Fatalf("%v in\n%s", err, text)
			}
			if g, w := formatRecord(got), formatRecord(recs[i]); g != w || !got.IsComplete() {
				t.Errorf("%s\ngot  %s\nwant %s\nfile\n%s", format, g, w, text)
			}
			i++
		}
		if i != len(recs) {
			t.Errorf("%s: %d records", format, i)
		}
	}
}

func FuzzReadRecords(f *testing.F) {
	f.Add("login,domains\nx,a.example=b:25\n", true)
	f.Add("{\"login\":\"a\",\"quota\":\"1GiB\",\"domains\":[{\"domain\":\"x.example\"}]}\n", false)
	f.Add("login,addresses,inactive\nx,\"1.2.3.4 ::1\",\"a\n\"\"b\"", true)
	f.Add("login,mail_addresses,allowance,send_as,login_address\nA@x.example,b c@y.example,,*,\nx,,3 1GiB,y.example,no\n", true)
	f.Add(`{"login":"a","owner":"x","mail_addresses":["a@x.example"],"login_address":true,"send_as":["@x.example"]}`, false)
	f.Fuzz(func(t *testing.T, text string, asCSV bool) {
		format := FormatJSONLines
		if asCSV {
			format = FormatCSV
		}
		for rec, err := range ReadRecords(strings.NewReader(text), "f", format, ExtraColumns{}) {
			if err != nil {
				continue
			}
			// A parsed record is canonical and survives a round trip.
			again, err := canonicalize(rec)
			if err != nil || formatRecord(again) != formatRecord(rec) {
				t.Fatalf("not canonical: %+v %v", rec, err)
			}
			var buf bytes.Buffer
			w, _ := NewRecordWriter(&buf, format, nil)
			if err := w.Write(rec); err != nil {
				t.Fatal(err)
			}
			w.Flush()
			for got, err := range ReadRecords(&buf, "f", format, ExtraColumns{}) {
				if err != nil || formatRecord(got) != formatRecord(rec) {
					t.Fatalf("%+v came back as %+v, %v", rec, got, err)
				}
			}
		}
	})
}

func FuzzLookup(f *testing.F) {
	f.Add("jansen+x@provider.example")
	f.Add(`"\`)
	f.Fuzz(func(t *testing.T, addr string) {
		r := Reader{R: emptyStore{}, ProviderDomains: []mail.Domain{"provider.example"}}
		if _, err := r.Lookup(mail.Address(addr)); err != nil {
			t.Fatal(err)
		}
	})
}
