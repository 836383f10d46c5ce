package machine

import (
	"fmt"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// A secret that a partner has set is revoked by the command that takes the account from that partner.
// Secret.By names the issuer.

// checkIssuer rejects secrets from a user who was removed, or a partner who lost the account, after the API had
// authorized the request. Nothing would revoke them later.
func checkIssuer(m *moves, c credentials.Put) error {
	name := users.Principal(c.By).User()
	if name == "" || !m.Since(15) {
		return nil
	}
	people := users.Reader{R: m.Tx}
	p, err := people.User(name)
	if err != nil {
		return err
	}
	if p == nil {
		return mail.Fail(mail.Denied, fmt.Sprintf("user %s has been removed; no secret was set", name))
	}
	if p.Role != users.Partner {
		return nil
	}
	for _, it := range c.Items {
		created, err := m.made(it.Login)
		if err != nil {
			return err
		}
		partner, err := people.PartnerOf(it.Login, created)
		if err != nil {
			return err
		}
		if partner != name {
			return mail.Fail(mail.Denied, fmt.Sprintf("partner %s no longer manages account %s; no secret was set", name, it.Login))
		}
	}
	return nil
}

// revokePartner calls revokeAccess for all accounts of a partner.
func revokePartner(m *moves, partner, by string) (err error) {
	if !m.Since(15) {
		return nil
	}
	var logins []mail.Login
	for login := range (users.Reader{R: m.Tx}).Customers(partner, "", &err) {
		logins = append(logins, login)
	}
	if err != nil {
		return err
	}
	return revokeAccess(m, partner, by, logins...)
}

// revokeAccess revokes what a partner could still use after losing these accounts: the secrets that the partner has
// set, and the sessions and login links of the accounts' readers, because the partner could read those links.
func revokeAccess(m *moves, partner, by string, logins ...mail.Login) error {
	if partner == "" || len(logins) == 0 || !m.Since(15) {
		return nil
	}
	lost := map[mail.Login]bool{}
	for _, login := range logins {
		lost[login] = true
		if err := revokeIssued(m, login, partner, by); err != nil {
			return err
		}
	}
	return users.EndReaderSessions(m.Tx, func(address mail.Address) (bool, error) {
		d, err := directory.Reader{R: m.Tx}.Domain(address.Domain())
		return d != nil && lost[d.Login], unlessUndecodable(err)
	})
}

// revokeIssued revokes the secrets that a partner has set in one account, and writes an audit record for each.
func revokeIssued(m *moves, login mail.Login, partner, by string) error {
	servers, err := credentials.RevokeIssued(m.Tx, m.Now, login, string(users.UserPrincipal(partner)))
	for _, server := range servers {
		if err == nil {
			err = m.note(directory.AuditRecord{By: by, Action: "password revoke", Object: string(users.AccountPrincipal(login)), Before: notedSecret(server, false),
				Reason: fmt.Sprintf("the secret of %s/%s was set by partner %s, who no longer manages the account", login, server, partner)})
		}
	}
	return err
}
