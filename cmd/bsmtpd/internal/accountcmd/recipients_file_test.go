package accountcmd

import (
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/spill"

	"bsmtpd/mail"
)

func TestExcelSepLineIsIgnored(t *testing.T) {
	found, err := parseRecipients(strings.NewReader("sep=,\r\nname,address\r\nAnna,anna@jansen.example\r\n"), new(spill.Buffer), "jansen.example")
	if err != nil || strings.Join(found.addresses, " ") != "anna@jansen.example" {
		t.Errorf("found %q, %v", found.addresses, err)
	}
}

func TestQuotesAndInvisibleCharactersAreTrimmed(t *testing.T) {
	const file = "'piet@bücher.example'\u00a0\r\no'brien@bücher.example;\u200eanna@xn--bcher-kva.example\r\nklaas@bücher.example\u00a0\r\n"
	found, err := parseRecipients(strings.NewReader(file), new(spill.Buffer), "xn--bcher-kva.example")
	if got, want := strings.ReplaceAll(strings.Join(found.addresses, " "), "@xn--bcher-kva.example", ""), "piet o'brien anna klaas"; err != nil || got != want {
		t.Errorf("found %q, %v, want %q", got, err, want)
	}
}

// Every address must be found, because recipients=listed would reject mail for a missed one. Headings must not
// become recipients.
func TestRecipientsAreReadAsPowerShellShowsThem(t *testing.T) {
	const table = "\r\nEmailAddresses\r\n--------------\r\n{SMTP:klaas@jansen.example, smtp:k@jansen.example}\r\n{SMTP:joop@jansen.example, X500:/o=x/cn=joop}\r\n"
	found, err := parseRecipients(strings.NewReader(table), new(spill.Buffer), "jansen.example")
	if got := strings.Join(found.addresses, " "); err != nil || got != "klaas@jansen.example k@jansen.example joop@jansen.example" || found.otherDomains != 0 {
		t.Errorf("found %q, %+v, %v", got, found, err)
	}
	for _, line := range []string{"{SMTP:klaas@jansen.example, smtp:k@jans...}", "{SMTP:klaas@jansen.example, smtp...}", "Klaas  klaas@jansen.exam…"} {
		if _, err := parseRecipients(strings.NewReader("Addresses\n-------\n"+line+"\n"), new(spill.Buffer), "jansen.example"); err == nil || !strings.Contains(err.Error(), "line 3: the line is truncated") {
			t.Errorf("%s: %v", line, err)
		}
	}
}

// A list may contain separator lines. The entry above one must not be mistaken for a heading.
func TestSeparatorLineDropsNoRecipient(t *testing.T) {
	found, err := parseRecipients(strings.NewReader("info\nverkoop\n-----\nanna\n"), new(spill.Buffer), "jansen.example")
	if got := strings.Join(found.addresses, " "); err != nil || got != "info@jansen.example verkoop@jansen.example anna@jansen.example" {
		t.Errorf("found %q, %v", got, err)
	}
}

// For any input, every address that is returned must be valid and belong to the domain.
func FuzzRecipients(f *testing.F) {
	for _, s := range []string{
		"piet\nklaas@jansen.example\n", "Name;Email\r\nPiet;piet@jansen.example\r\n", "SMTP:a@jansen.example;smtp:b@JANSEN.example.",
		"\xff\xfep\x00i\x00e\x00t\x00", "info@jansen.example  piet@jansen.example, x@y", "\"a b\"@jansen.example", "@jansen.example", "<a@jansen.example>", "email\na",
		"dn: x\nmail:: YUBqYW5zZW4u\n ZXhhbXBsZQ==\n", "a@jansen.example\n  REJECT # b\n",
		"Name,Proxy addresses\nA,SIP:a@jansen.example+smtp:a+b@jansen.example\n",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		found, err := parseRecipients(strings.NewReader(s), new(spill.Buffer), "jansen.example")
		if err != nil {
			return
		}
		for _, a := range found.addresses {
			if got, err := mail.ParseAddress(a); err != nil || got.Domain() != "jansen.example" || got.Local() == "" {
				t.Errorf("%q: %v", a, err)
			}
		}
	})
}

func TestRecipientFormats(t *testing.T) {
	for name, c := range map[string]struct{ file, want string }{
		"virtual table":   {"jansen.example anything\nother.example anything\ninfo@jansen.example\n  anna@jansen.example,\n  bob\nx@other.example info\n", "info anna"},
		"comments":        {"anna@jansen.example OK # was old@jansen.example\n  # bob@jansen.example\n", "anna"},
		"repeated header": {"Email\nanna\nEmail\nbob\n", "anna bob"},
		"passwd-file":     {"anna@jansen.example:{PLAIN}pw@jansen.example:1:1::/home/anna::\n", "anna"},
		"quoted":          {"\"a b\"@jansen.example\nBob Smit <bob@jansen.example>\n", `"a b" bob`},
		"LDIF": {"# a long\n comment@jansen.example\ndn: uid=a\nmail: anna@jan\n sen.example\nmail:: Ym9iQGphbnNlbi5leGFtcGxl\nuserPassword: pw@jansen.example\n" +
			"proxyAddresses: sip:phone@jansen.example\nproxyAddresses: smtp:a@jansen.example\n\nresult: 0 Success\n", "anna bob a"},
		"table": {"Name;Email;RecipientType;Password;Remarks\nM\xfcller;anna@jansen.example;User;p@ss!;was old@jansen.example\nName;Email;RecipientType;Password;Remarks\nRoom;;Room;;\n", "anna"},
	} {
		found, err := parseRecipients(strings.NewReader(c.file), new(spill.Buffer), "jansen.example")
		if got := strings.ReplaceAll(strings.Join(found.addresses, " "), "@jansen.example", ""); err != nil || got != c.want {
			t.Errorf("%s: found %q, %v; want %q", name, got, err, c.want)
		}
	}
}

// The result replaces the list, so one line that is not understood must fail the whole file.
func TestUnclearRecipientLinesFailTheImport(t *testing.T) {
	const good = "anna@jansen.example\n"
	for file, want := range map[string]string{
		good + "Sales\n":                                           "line 2: the line has no address",
		"info\n" + good:                                            "line 1: the line has no address",
		"anna\n[sales]\n":                                          "line 2: the line has no address",
		"anna\nbob OK\n":                                           "line 2: the line has no address",
		"mail\nanna\n":                                             `line 1: "mail" may be a heading`,
		good + "info: anna@jansen.example\n":                       "line 2: aliases and passwd files",
		good + "bob:{PLAIN}secret@!\n":                             "line 2: aliases and passwd files",
		good + "info anna@jansen.example\n":                        "line 2: the first word may be",
		good + "old@jansen.example REJECT\n":                       "line 2: the action",
		good + "old@jansen.example\n  550 gone\n":                  "line 3: the action",
		good + "!old@jansen.example\n":                             "line 2: negations",
		good + "bob@jansen,example\n":                              "line 2: an address has an invalid or incomplete domain",
		good + "{SMTP:bob@jansen.exa\n mple}\n":                    "line 2: the line is truncated or wrapped",
		"Name,Email\nAnna," + good + "Bob,bob(at)jansen.example\n": `line 3: column "email" has no complete address`,
		"dn: uid=a\nmail: " + good + "\nresult: 4 Size limit\n":    "line 4: the LDAP search failed",
		"dn: uid=a\nchangetype: modify\nmail: " + good:             "line 2: the line is not an attribute",
	} {
		if _, err := parseRecipients(strings.NewReader(file), new(spill.Buffer), "jansen.example"); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v; want %s", file, err, want)
		}
	}
}

func TestEachUnclearRecipientRowIsReportedOnce(t *testing.T) {
	for file, want := range map[string][]string{
		"name,email,aliases\nA,anna@j.example,info sales\n":            {`line 2: column "aliases"`},
		"name,email,alias\nA,anna@j.example,info\n":                    {`line 2: column "alias"`},
		"name,email\nJ,jan smit@j.example\nC,carl@j.example info\n":    {`line 2: column "email"`, `line 3: column "email"`},
		"email\njan smit@j.example\ncarl@j.example info\n":             {"line 1:", "line 2: found an incomplete address", "line 3: found an incomplete address"},
		"address,aliases\nbob,b\ncarl,\nanna@j.example,an@j.example\n": {`line 2: column "address"`, `line 3: column "address"`},
		"anna@j.example,Desk #2,sales@j.example\n":                     {"line 1: the text after #"},
		"dn: uid=j\nmail: jan smit@j.example\n":                        {"line 2: found an incomplete address"},
		"mail\ninfo\nsales\n":                                          {`line 1: "mail" may be`},
	} {
		found, err := parseRecipients(strings.NewReader(file), new(spill.Buffer), "j.example")
		if err == nil || !slices.EqualFunc(found.notes, want, strings.HasPrefix) {
			t.Errorf("%q: %q, %v; want %q", file, found.notes, err, want)
		}
	}
}

func TestRecipientCellsMayHaveDisplayNamesAndProxyAddresses(t *testing.T) {
	for _, file := range []string{
		"name,email\nA,Anna Smit <a@j.example>; mailto:b@j.example (Bob)\n",
		"name,email\nA,\"\"\"Smit, Anna\"\" <a@j.example>, Bob <b@j.example>\"\n",
		"email\n\"Anna Smit <a@j.example>\"\n\"b@j.example\"\n",
		"mail,proxyAddresses\na@j.example,SIP:c@j.example|smtp:b@j.example\n",
		"dn: uid=a\nuid: a\nmail: a@j.example\n\ndn: uid=b\nuid: b@j.example\n",
		"a@j.example # was c@j.example, d@j.example\nb@j.example\n",
		"alias,address,email\nA,1 Main Street,a@j.example\nb,,b@j.example\n",
		"Alias,EmailAddresses\nasmit,X400:C=US;A= ;P=First Org; SMTP:a@j.example X500:/o=First Org/ou=Group (FYD)/cn=a smtp:b@j.example\n",
		"PrimarySmtpAddress,EmailAddressPolicyEnabled,HasEmail\na@j.example,True,True\nb@j.example,False,True\n",
	} {
		found, err := parseRecipients(strings.NewReader(file), new(spill.Buffer), "j.example")
		if got := strings.Join(found.addresses, " "); err != nil || got != "a@j.example b@j.example" {
			t.Errorf("%q: found %q, %v", file, got, err)
		}
	}
}

// The user export of Microsoft 365 joins values with +, which is also valid in a local part.
func TestRecipientsJoinedWithPlusAreAllFound(t *testing.T) {
	values := []string{
		"SMTP:a@j.example", "smtp:b+tag@j.example", "smtp:a@tenant.example", "SIP:phone@j.example", "SPO:SPO_1f@SPO_2e",
		"X500:/o=ExchangeLabs/ou=Exchange Administrative Group (FYDIBOHF23SPDLT)/cn=Recipients/cn=anna",
	}
	for range values {
		values = append(values[1:], values[0])
		for _, layout := range []string{"Display name,Licenses,Proxy addresses\nAnna,Basic+Extra,", "Display name,Email,Other\nAnna,,"} {
			file := layout + strings.Join(values, "+") + "\n"
			found, err := parseRecipients(strings.NewReader(file), new(spill.Buffer), "j.example")
			if got := strings.Join(slices.Sorted(slices.Values(found.addresses)), " "); err != nil || got != "a@j.example b+tag@j.example" {
				t.Errorf("%q: found %q, %v", file, got, err)
			}
		}
	}
}

func TestAnUnknownSeparatorHidesNoRecipient(t *testing.T) {
	for _, separator := range []string{"+", "/", "&", "#", "~", "=", "*"} {
		for _, values := range [][]string{
			{"SIP:a@j.example", "smtp:b@j.example"},
			{"SIP:a@j.example", "b@j.example"},
			{"X500:/o=J/cn=a", "smtp:b@j.example"},
			{"b@j.example", "a@tenant.example"},
			{"smtp:b@j.example", "SIP:a@j.example"},
		} {
			file := "Name,Email,Proxy addresses\nAnna,a@j.example," + strings.Join(values, separator) + "\n"
			found, err := parseRecipients(strings.NewReader(file), new(spill.Buffer), "j.example")
			if err == nil && !slices.Contains(found.addresses, "b@j.example") {
				t.Errorf("%q: found only %q", file, found.addresses)
			}
		}
	}
}
