package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file keeps sending servers and queues in step with the accounts' fixed addresses. Package directory does so for routes.

// putAccountsAndRenumber writes the accounts one by one, so that each can take an address that an earlier one has
// given up together with its sending server.
func putAccountsAndRenumber(tx *txn, c directory.PutAccounts) (results []directory.PutResult, err error) {
	if !tx.Since(directory.RenumberVersion) || len(c.Items) > directory.MaxBatch {
		return putAccountsAndPublish(tx, c)
	}
	for item := range slices.Chunk(c.Items, 1) {
		c.Items = item
		a, _ := directory.CheckAccount(item[0].Account) // the write rejects an invalid one
		old, err := tx.directory().StoredAccount(a.Login)
		if mail.IgnoreUndecodable(err) != nil {
			return nil, err
		}
		result, err := putAccountsAndPublish(tx, c)
		if err != nil {
			return nil, err
		}
		results = append(results, result...)
		if old == nil || result[0].Err() != nil || result[0].Version == old.Version {
			continue
		}
		for _, r := range directory.Replacements(old.Addresses, a.Addresses) {
			if err := renumberServer(tx, a.Login, r, c.By); err != nil {
				return nil, err
			}
		}
		if !slices.Equal(old.Addresses, a.Addresses) || old.Route.IsStale() {
			if err := tx.retryQueue(a.Login); err != nil {
				return nil, err
			}
		}
	}
	return results, nil
}

// renumberServer removes the sending server at an address that an account has given up, and registers it at the
// address that replaces it.
func renumberServer(tx *txn, login mail.Login, r directory.Replacement, by string) error {
	servers := relay.Reader{R: tx.Tx}
	old, _, err := servers.ByAddress(r.Old)
	if err != nil || old.Login != login {
		return err
	}
	server, err := servers.Server(old)
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	if server == nil && err == nil { // only the index record is left
		return nil
	}
	if err := removeServer(tx, relay.RemoveServer{Login: login, Name: old.Server, By: by}); err != nil {
		return err
	}
	if !r.New.IsValid() {
		return nil
	}
	holder, isRegistered, err := servers.ByAddress(r.New)
	if err != nil {
		return err
	}
	if isRegistered && holder.Login != login { // by a one-time code, which the provider's assignment overrides
		if err := removeServer(tx, relay.RemoveServer{Login: holder.Login, Name: holder.Server, By: by}); err != nil {
			return err
		}
	}
	put := relay.PutServer{Login: login, Name: r.New.String(), MaxServers: relay.MaxServers, By: by}
	if server != nil {
		put.Note = server.Note
	}
	if holder.Login != login {
		if err := putServer(tx, put); err != nil {
			return err
		}
	}
	return relay.MoveReputation(tx.Tx, tx.Now, old, relay.Client{Login: login, Server: put.Name})
}

// displacedBy returns the accounts whose fixed address a customer occupies; see directory.Reader.Occupant.
func (tx *txn) displacedBy(login mail.Login) (owners []mail.Login, err error) {
	if !tx.Since(directory.RenumberVersion) {
		return nil, nil
	}
	dir, lifetime := tx.directory(), tx.settings.Limits.SessionLifetime
	p, err := dir.Presence(login, tx.Now, lifetime)
	if err != nil {
		return nil, mail.IgnoreUndecodable(err)
	}
	addrs, _ := p.CurrentAddresses()
	for _, a := range addrs {
		owner, err := dir.ByAddress(a)
		if err != nil {
			return nil, err
		}
		if owner == "" || owner == login {
			continue
		}
		occupant, err := dir.Occupant(owner, a, tx.Now, lifetime)
		if err != nil {
			return nil, err
		}
		if occupant == login {
			owners = append(owners, owner)
		}
	}
	return owners, nil
}

// retryDisplaced retries the mail of the accounts that a customer displaced before a login event, and no longer does.
func (tx *txn) retryDisplaced(login mail.Login, before []mail.Login) error {
	after, err := tx.displacedBy(login)
	for _, owner := range before {
		if err == nil && !slices.Contains(after, owner) {
			err = tx.retryQueue(owner)
		}
	}
	return err
}

// retryQueue makes an account's queued mail due.
func (tx *txn) retryQueue(login mail.Login) error {
	_, err := spool.Trigger{Queue: spool.AccountQueue(login), Cause: spool.CauseOperator}.Apply(&tx.Txn)
	return err
}
