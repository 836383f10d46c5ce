package directory

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// In an import or export file, a user mailbox is a record of its own that has mail_addresses or an owner, or an
// address in place of its login.

// mailboxColumns returns the optionalColumns for user mailboxes and their owners.
func mailboxColumns() []column {
	return []column{
		{"send_as", func(r *Record) string { return strings.Join(r.Account.SendAs, " ") },
			func(r *Record, s string) error { r.Account.SendAs = SendAsToASCII(splitList(s)); return nil },
			func(dst, old *Account) { dst.SendAs = old.SendAs }},
		{"login_address", func(r *Record) string { return strconv.FormatBool(!r.Account.NoLoginAddress) }, setLoginAddress,
			func(dst, old *Account) { dst.NoLoginAddress = old.NoLoginAddress }},
		{"allowance", getAllowance, setAllowance, func(dst, old *Account) { dst.Allowance = old.Allowance }},
		{"owner", func(r *Record) string { return string(r.Account.Owner) },
			func(r *Record, s string) error { r.Account.Owner = mail.Login(s); return nil },
			func(dst, old *Account) { dst.Owner = cmp.Or(dst.Owner, old.Owner) }},
		{"mail_addresses", getMailAddresses, setMailAddresses, func(dst, old *Account) { dst.MailAddresses = old.MailAddresses }},
	}
}

// setLoginAddress parses the login_address column. An empty cell changes nothing, because accounts and user
// mailboxes have different defaults.
func setLoginAddress(r *Record, s string) error {
	yes, known := textfile.ParseBool(s)
	switch {
	case s == "":
		r.optionalFields &^= optionalLoginAddress
	case !known:
		return fmt.Errorf("%q is neither yes nor no", s)
	default:
		r.Account.NoLoginAddress = !yes
	}
	return nil
}

func getAllowance(r *Record) string {
	if a := r.Account.Allowance; a != nil {
		return fmt.Sprintf("%d %s", a.Mailboxes, mail.Size(a.Space).Exact())
	}
	return ""
}

func setAllowance(r *Record, s string) error {
	if s == "" {
		return nil
	}
	count, size, _ := strings.Cut(s, " ")
	n, err := strconv.Atoi(count)
	if err != nil || size == "" {
		return fmt.Errorf("%q is not a number of mailboxes and their total space, such as \"10 5GiB\"", s)
	}
	space, err := mail.ParseQuota(strings.TrimSpace(size))
	r.Account.Allowance = &Allowance{Mailboxes: n, Space: int64(space)}
	return err
}

func getMailAddresses(r *Record) string {
	var list []string
	for _, a := range r.Account.MailAddresses {
		list = append(list, string(a))
	}
	return strings.Join(list, " ")
}

func setMailAddresses(r *Record, s string) error {
	for _, item := range splitList(s) {
		r.Account.MailAddresses = append(r.Account.MailAddresses, mail.Address(item))
	}
	return nil
}

// mailboxJSON holds the mailboxColumns of a recordJSON.
type mailboxJSON struct {
	SendAs        []string       `json:"send_as,omitempty"`
	LoginAddress  *bool          `json:"login_address,omitempty"`
	Allowance     *Allowance     `json:"allowance,omitempty"`
	Owner         mail.Login     `json:"owner,omitempty"`
	MailAddresses []mail.Address `json:"mail_addresses,omitempty"`
}

func toMailboxJSON(a *Account) mailboxJSON {
	j := mailboxJSON{SendAs: a.SendAs, Allowance: a.Allowance, Owner: a.Owner, MailAddresses: a.MailAddresses}
	if a.NoLoginAddress || a.IsMailbox() {
		j.LoginAddress = new(!a.NoLoginAddress)
	}
	return j
}

func (j *mailboxJSON) copyTo(a *Account) {
	a.SendAs, a.Allowance, a.Owner, a.MailAddresses = SendAsToASCII(j.SendAs), j.Allowance, trimSpace(j.Owner), j.MailAddresses
	a.NoLoginAddress = j.LoginAddress != nil && !*j.LoginAddress
}

// IsMailbox reports whether the file describes the record as a user mailbox.
func (r *Record) IsMailbox() bool { return r.Account.IsMailbox() || len(r.Account.MailAddresses) > 0 }

// checkAccount is CheckAccount for a record. A user mailbox may still lack the owner, addresses and quota that the
// import fills in.
func (r *Record) checkAccount() (err error) {
	a := r.Account
	owner, addresses := a.Owner, a.MailAddresses
	if r.ByAddress = strings.Contains(string(a.Login), "@"); r.ByAddress {
		addresses = append([]mail.Address{mail.Address(a.Login)}, addresses...)
	}
	if addresses, err = ParseMailAddresses(addresses...); err != nil {
		return err
	}
	if r.ByAddress {
		a.Login = DefaultLogin(string(addresses[0]))
	}
	if owner != "" {
		if owner, err = mail.ParseLogin(string(owner)); err != nil {
			return fmt.Errorf("owner: %w", err)
		}
	}
	a.Owner, a.MailAddresses = "", nil
	if a, err = CheckAccount(a); err != nil {
		return err
	}
	a.Owner, a.MailAddresses = owner, addresses
	if r.Account = a; r.IsMailbox() && len(r.Domains) > 0 {
		return fmt.Errorf("mailbox %s cannot have domains; list them with its account", a.Login)
	}
	if r.IsMailbox() && r.optionalFields&optionalLoginAddress == 0 {
		r.Account.NoLoginAddress = true
	}
	return nil
}
