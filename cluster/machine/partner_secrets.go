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
func checkIssuer(tx *txn, c credentials.Put) error {
	name := users.Principal(c.By).User()
	if name == "" || !tx.Since(15) {
		return nil
	}
	reader := users.Reader{R: tx.Tx}
	user, err := reader.User(name)
	if err != nil {
		return err
	}
	if user == nil {
		return mail.Failf(mail.Denied, "user %s has been removed; no secret was set", name)
	}
	if user.Role != users.Partner {
		return nil
	}
	for _, it := range c.Items {
		created, err := tx.accountCreated(it.Login)
		if err != nil {
			return err
		}
		partner, err := reader.PartnerOf(it.Login, created)
		if err != nil {
			return err
		}
		if partner != name {
			return mail.Failf(mail.Denied, "partner %s no longer manages account %s; no secret was set", name, it.Login)
		}
	}
	return nil
}

// revokePartner calls revokeAccess for all accounts of a partner.
func revokePartner(tx *txn, partner, by string) (err error) {
	if !tx.Since(15) {
		return nil
	}
	var logins []mail.Login
	for login := range (users.Reader{R: tx.Tx}).Customers(partner, "", &err) {
		logins = append(logins, login)
	}
	if err != nil {
		return err
	}
	return revokeAccess(tx, partner, by, logins...)
}

// revokeAccess revokes what a partner could still use after losing these accounts: the secrets that the partner has
// set, and the sessions and login links of the accounts' readers, because the partner could read those links.
func revokeAccess(tx *txn, partner, by string, logins ...mail.Login) error {
	if partner == "" || len(logins) == 0 || !tx.Since(15) {
		return nil
	}
	lost := map[mail.Login]bool{}
	for _, login := range logins {
		lost[login] = true
		if err := revokeIssued(tx, login, partner, by); err != nil {
			return err
		}
	}
	return users.EndReaderSessions(tx.Tx, func(address mail.Address) (bool, error) {
		d, err := directory.Reader{R: tx.Tx}.DomainFor(address.Domain())
		return d != nil && lost[d.Login], mail.IgnoreUndecodable(err)
	})
}

// revokeIssued revokes the secrets that a partner has set in one account, and writes an audit record for each.
func revokeIssued(tx *txn, login mail.Login, partner, by string) error {
	servers, err := credentials.RevokeIssued(tx.Tx, tx.Now, login, string(users.UserPrincipal(partner)))
	for _, server := range servers {
		if err == nil {
			err = tx.writeAudit(directory.AuditRecord{By: by, Action: "password revoke", Object: string(users.AccountPrincipal(login)), Before: secretJSON(server, false),
				Reason: fmt.Sprintf("the secret of %s/%s was set by partner %s, who no longer manages the account", login, server, partner)})
		}
	}
	return err
}
