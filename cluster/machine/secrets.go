package machine

import (
	"fmt"
	"strings"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// putSecrets sets the secrets of existing accounts and of their sending accounts.
func putSecrets(tx *txn, c credentials.Put) ([]credentials.PutResult, error) {
	if err := checkIssuer(tx, c); err != nil {
		return nil, err
	}
	results, err := c.Apply(tx.Tx, tx.Now, tx.clientAccountCreated)
	if err != nil {
		return nil, err
	}
	var names []string
	rec := directory.AuditRecord{By: c.By}
	for i := range results {
		if results[i].ErrorText != "" {
			continue
		}
		it := &c.Items[i]
		if it.Server == "" && it.ATRNSecret == "" {
			if err := tx.endInboxLinks(it.Login, nil); err != nil {
				return nil, err
			}
			if err := tx.resetPasskeys(users.AccountPrincipal(it.Login), c.By); err != nil {
				return nil, err
			}
		}
		names = append(names, it.Client().String())
		rec.Action, rec.Object = "password set", "account/"+string(it.Login)
		rec.After = secretJSON(it.Server, it.ATRNSecret != "")
	}
	if len(names) > 1 { // audit an import as one record, so that it does not displace all others
		rec.Action, rec.Object, rec.After = "password import", fmt.Sprintf("%d accounts", len(names)), strings.Join(names, "\n")
	}
	if len(names) == 0 {
		return results, nil
	}
	return results, tx.writeAudit(rec)
}

// clientAccountCreated returns the creation time of a client's account. It returns a mail.NotFound error if the
// account or the named sending account does not exist.
func (tx *txn) clientAccountCreated(c relay.Client) (mail.Time, error) {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Login)
	if err == nil && a == nil {
		err = mail.Failf(mail.NotFound, "there is no account %s", c.Login)
	}
	if err != nil {
		return 0, err
	}
	if c.Server == "" {
		return a.Created, nil
	}
	s, err := relay.Reader{R: tx.Tx}.Server(c)
	if err == nil && (s == nil || s.Address().IsValid()) {
		err = mail.Failf(mail.NotFound, "account %s has no sending account %s; add it first: bsmtpd relay server add %s --name %s", c.Login, c.Server, c.Login, c.Server)
	}
	if err != nil {
		return 0, err
	}
	return a.Created, nil
}

func removeSecret(tx *txn, c credentials.Remove) error {
	if err := c.Apply(tx.Tx); err != nil {
		return err
	}
	if c.Server == "" && !c.ATRN && tx.Since(15) {
		// Sessions from before the password was set would become valid again.
		if err := endAccountAccess(tx, []mail.Login{c.Login}); err != nil {
			return err
		}
		if err := tx.resetPasskeys(users.AccountPrincipal(c.Login), c.By); err != nil {
			return err
		}
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "password remove", Object: "account/" + string(c.Login), Before: secretJSON(c.Server, c.ATRN)})
}

// secretJSON identifies a secret for the audit log without revealing any of it. It omits the hash format too,
// because a build that does not recognize the format would write a different audit record.
func secretJSON(server string, atrn bool) string {
	switch {
	case atrn:
		return auditJSON(map[string]any{"for": "ATRN"})
	case server != "":
		return auditJSON(map[string]any{"server": server})
	}
	return ""
}
