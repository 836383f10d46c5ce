package migrate

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// maxPasswordLineBytes limits a line of a passwd-file.
const maxPasswordLineBytes = 64 << 10

// TranslatePasswords returns Dovecot's passwd-file with each user's address replaced by the login of their mailbox,
// for a password import. Lines keep their numbers. The line of anyone who has no mailbox in the plan becomes empty,
// because the import could take that name for another person's account. So does a line whose address the server has not
// given to that login. skip is called with the reason.
func (p *Plan) TranslatePasswords(file io.Reader, server *Server, skip func(line int, reason string)) ([]byte, error) {
	logins := p.loginsByAddress()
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
			skip(line.Number, "the user name is not a full address; add its domain")
		case login == "":
			skip(line.Number, fmt.Sprintf("%s has no mailbox of its own in Postfix's configuration", address))
		case !server.hasAddress(login, address):
			skip(line.Number, fmt.Sprintf("%s is not an address of %s yet; apply the plan first", address, login))
		case server.opensOtherMail(login, address):
			skip(line.Number, fmt.Sprintf("%s uses the mailbox of account %s, whose password also opens other people's mail; "+
				"if that is intended, run: bsmtpd account password %[2]s", address, login))
		default:
			fmt.Fprintf(&out, "%s%s:%s", strings.Repeat("\n", line.Number-number), login, fields)
			number = line.Number
		}
	}
	return out.Bytes(), nil
}

// loginsByAddress returns the login of each mailbox by its address. A Unix user has one in each domain with such users.
func (p *Plan) loginsByAddress() map[string]mail.Login {
	unixDomains := slices.DeleteFunc(slices.Clone(p.Domains), func(d *Domain) bool { return !d.hasUnixUsers() })
	logins := map[string]mail.Login{}
	for _, m := range p.Mailboxes {
		if strings.Contains(m.Address, "@") {
			logins[foldAddress(m.Address)] = m.Login
			continue
		}
		for _, d := range unixDomains {
			logins[foldAddress(m.Address+"@"+d.Name)] = m.Login
		}
	}
	return logins
}

// hasAddress reports whether login is the user mailbox with the address a, or else the account that a belongs to.
func (s *Server) hasAddress(login mail.Login, a mail.Address) bool {
	return login == cmp.Or(s.holders[string(a)], s.domains[string(a.Domain())].Login, s.loginAt(string(a)))
}

// opensOtherMail reports whether login is the account that has the domain of a, and also has user mailboxes or pushed mail.
func (s *Server) opensOtherMail(login mail.Login, a mail.Address) bool {
	if s.domains[string(a.Domain())].Login != login {
		return false
	}
	for _, m := range s.mailboxes {
		if m.Account == login {
			return true
		}
	}
	for _, d := range s.domains {
		kind, _ := directory.ParseKind(d.Kind) // the server has formatted it
		if d.Login == login && (kind == directory.KindPush || len(d.AddressRoutes) > 0) {
			return true
		}
	}
	return false
}

// foldAddress returns the form in which user names are compared.
func foldAddress(name string) string {
	return strings.ToLower(idn.AddressToASCII(textfile.Trim(name)))
}
