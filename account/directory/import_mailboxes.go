package directory

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// In an import or export file, a user mailbox is a record of its own that has mail_addresses or an owner, or an
// address in place of its login.

func (r *Record) getLoginAddress() string { return strconv.FormatBool(!r.Account.NoLoginAddress) }

// setLoginAddress parses the login_address column. An empty cell changes nothing, because accounts and user
// mailboxes have different defaults.
func (r *Record) setLoginAddress(s string) error {
	if s == "" {
		r.present = slices.DeleteFunc(r.present, func(name string) bool { return name == "login_address" })
		return nil
	}
	yes, err := parseYesNo(s)
	r.Account.NoLoginAddress = !yes
	return err
}

func (r *Record) encodeLoginAddress() any {
	if r.Account.NoLoginAddress || r.Account.IsMailbox() {
		return !r.Account.NoLoginAddress
	}
	return nil
}

func (r *Record) decodeLoginAddress(value []byte) error {
	var yes bool
	err := json.Unmarshal(value, &yes)
	r.Account.NoLoginAddress = !yes
	return err
}

func (r *Record) getAllowance() string {
	if a := r.Account.Allowance; a != nil {
		return fmt.Sprintf("%d %s", a.Mailboxes, mail.Size(a.Space).Exact())
	}
	return ""
}

func (r *Record) setAllowance(s string) error {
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
	if r.IsMailbox() && !r.specifies("login_address") {
		r.Account.NoLoginAddress = true
	}
	return nil
}
