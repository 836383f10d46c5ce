package migrate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// passwordPlan has a user mailbox, the only users of two domains, a Unix user and a catch-all mailbox.
var passwordPlan = &Plan{
	Domains: []*Domain{{Name: "unix.example", class: classLocal, usesLocal: true}, {Name: "school.example", class: classMailbox}},
	Mailboxes: []*Mailbox{
		{Login: "anna_school.example", Address: "anna@school.example"},
		{Login: "cafe", Address: "bert@xn--caf-dma.example"},
		{Login: "carl_new.example", Address: "carl@new.example"},
		{Login: "jan", Address: "jan"},
		{Login: "firm", Address: "trainee@firm.example"},
		{Login: "all.example", Address: "@all.example"},
	},
}

// passwordServer has all of passwordPlan except new.example.
var passwordServer = &Server{
	holders: map[string]mail.Login{"anna@school.example": "anna_school.example", "jan@unix.example": "jan"},
	domains: map[string]wire.Domain{
		"xn--caf-dma.example": {Login: "cafe", Kind: "box"},
		"firm.example":        {Login: "firm", Kind: "box"},
		"pushed.example":      {Login: "firm"},
	},
}

func TestTranslatePasswords(t *testing.T) {
	for _, c := range []struct{ name, file, want, skipped string }{
		{"fields are kept", "anna@school.example:{PLAIN}a::::::nologin\n", "anna_school.example:{PLAIN}a::::::nologin", ""},
		{"trailing space is kept", "anna@school.example:{PLAIN}a \n", "anna_school.example:{PLAIN}a ", ""},
		{"line numbers are kept", "# users\n\nanna@school.example:a\n#\nbert@café.example:b", "\n\nanna_school.example:a\n\ncafe:b", ""},
		{"saved on Windows", "\ufeff Anna@School.Example :a\r\n", "anna_school.example:a", ""},
		{"alias", "info@school.example:secret\nanna@school.example:a", "\nanna_school.example:a", "1: info@school.example has no mailbox"},
		{"Unix user", "jan@unix.example:a\njan@school.example:secret", "jan:a", "2: jan@school.example has no mailbox"},
		{"plan not applied", "carl@new.example:secret", "", "1: carl@new.example is not an address of carl_new.example yet"},
		{"account with other mail", "trainee@firm.example:secret", "", "1: trainee@firm.example uses the mailbox of account firm"},
		{"name without a domain", "jan:secret", "", "1: the user name is not a full address"},
		{"catch-all key", "@all.example:secret", "", "1: the user name is not a full address"},
		{"swapped fields", "secret:anna@school.example", "", "1: the user name is not a full address"},
		{"table", "anna@school.example,secret", "", "1: expected ADDRESS:HASH"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var skipped string
			got, err := passwordPlan.TranslatePasswords(strings.NewReader(c.file), passwordServer, func(line int, reason string) {
				skipped += fmt.Sprintf("%d: %s", line, reason)
			})
			if err != nil || string(got) != c.want {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
			if !strings.HasPrefix(skipped, c.skipped) || (skipped == "") != (c.skipped == "") {
				t.Errorf("skipped %q, want %q", skipped, c.skipped)
			}
			if strings.Contains(skipped, "secret") {
				t.Errorf("the report quotes a password: %s", skipped)
			}
		})
	}
}

// Whatever the file contains, the import sees only the logins that have an address.
func FuzzTranslatePasswords(f *testing.F) {
	f.Add("anna@school.example:a\rjan:b\nbert@café.example:c\n")
	f.Fuzz(func(t *testing.T, file string) {
		got, err := passwordPlan.TranslatePasswords(strings.NewReader(file), passwordServer, func(int, string) {})
		if err != nil {
			return
		}
		for line := range textfile.Lines(textfile.NewDecoder(strings.NewReader(string(got))), maxPasswordLineBytes) {
			name, _, _ := strings.Cut(line.Text, ":")
			if !slices.Contains([]mail.Login{"", "anna_school.example", "cafe", "jan"}, mail.Login(name)) {
				t.Errorf("line %d sets the password of %q", line.Number, name)
			}
		}
	})
}
