package migrate

import (
	"bytes"
	"fmt"
	"io"
	"strings"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// maxPasswordLineBytes limits a line of a passwd-file.
const maxPasswordLineBytes = 64 << 10

// TranslatePasswords returns Dovecot's passwd-file with each user's address replaced by the login of their mailbox,
// for a password import. Lines keep their numbers. The line of anyone who has no mailbox in the plan becomes empty,
// because the import could take that name for another person's account; skip is called with the reason.
func (p *Plan) TranslatePasswords(file io.Reader, skip func(line int, reason string)) ([]byte, error) {
	logins := map[string]mail.Login{}
	for _, m := range p.Mailboxes {
		logins[foldAddress(m.Address)] = m.Login
	}
	var out bytes.Buffer
	number := 1 // of the line that out has reached
	for line, err := range textfile.Lines(textfile.NewDecoder(file), maxPasswordLineBytes) {
		if err != nil {
			return nil, err
		}
		name, fields, hasColon := strings.Cut(line.Raw, ":")
		address, err := mail.ParseAddress(foldAddress(name))
		login := logins[foldAddress(name)]
		// Only a valid address is quoted, because another first field could be a password.
		switch {
		case !hasColon:
			skip(line.Number, "expected ADDRESS:HASH, as in Dovecot's passwd-file")
		case err != nil:
			skip(line.Number, `the user name is not a full address; add the domain, or import a Unix user with "bsmtpd account password --import"`)
		case login == "":
			skip(line.Number, fmt.Sprintf("%s has no mailbox of its own in Postfix's configuration", address))
		default:
			fmt.Fprintf(&out, "%s%s:%s", strings.Repeat("\n", line.Number-number), login, fields)
			number = line.Number
		}
	}
	return out.Bytes(), nil
}

// foldAddress returns the form in which user names are compared.
func foldAddress(name string) string {
	return strings.ToLower(idn.AddressToASCII(textfile.Trim(name)))
}
