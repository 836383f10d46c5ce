package machine

import (
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file keeps sending servers and queues in step with the accounts' fixed addresses. Package directory does so for routes.

// putAccountsAndRenumber writes the accounts one by one, so that each can take an address that an earlier one has
// given up together with its sending server.
func putAccountsAndRenumber(tx *txn, c directory.PutAccounts) ([]directory.PutResult, error) {
	switch {
	case c.Exchange:
		return exchangeNames(tx, c)
	case !tx.Since(directory.RenumberVersion) || len(c.Items) > directory.MaxBatch:
		return putAccountsAndPublish(tx, c)
	}
	return putEachAndRenumber(tx, c)
}

func putEachAndRenumber(tx *txn, c directory.PutAccounts) (results []directory.PutResult, err error) {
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
			server, err := detachServer(tx, a.Login, r, c.By)
			if err == nil {
				err = server.attach(tx, c.By)
			}
			if err != nil {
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

// exchangeNames applies a command with Exchange. All accounts give up their names and sending servers before any of
// them takes a new one.
func exchangeNames(tx *txn, c directory.PutAccounts) ([]directory.PutResult, error) {
	if len(c.Items) > directory.MaxExchange {
		return nil, mail.Failf(mail.Limit, "too many accounts in one exchange: %d (limit %d)", len(c.Items), directory.MaxExchange)
	}
	var servers []*detachedServer
	seen := map[mail.Login]bool{}
	for _, item := range c.Items {
		a, err := directory.CheckAccount(item.Account)
		if err != nil {
			return nil, mail.Failf(mail.Invalid, "account %s: %v", item.Account.Login, err)
		}
		old, err := tx.directory().StoredAccount(a.Login)
		if err != nil {
			return nil, err
		}
		if old == nil || seen[a.Login] {
			return nil, mail.Failf(mail.Invalid, "account %s does not exist, or is listed twice", a.Login)
		}
		seen[a.Login] = true
		if err := directory.UnindexLostNames(tx.Tx, old, &a); err != nil {
			return nil, err
		}
		for _, r := range directory.Replacements(old.Addresses, a.Addresses) {
			server, err := detachServer(tx, a.Login, r, c.By)
			if err != nil {
				return nil, err
			}
			servers = append(servers, server)
		}
	}
	results, err := putEachAndRenumber(tx, c)
	if err != nil {
		return nil, err
	}
	for _, result := range results {
		if err := result.Err(); err != nil {
			return nil, err // rolls the command back
		}
	}
	for _, server := range servers {
		if err := server.attach(tx, c.By); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// detachedServer is a sending server on its way to a new address.
type detachedServer struct {
	client  relay.Client // at the former address
	note    string
	address netip.Addr
}

// detachServer removes the sending server at an address that an account gives up. It returns nil if there is no such
// server, or if no address replaces that one.
func detachServer(tx *txn, login mail.Login, r directory.Replacement, by string) (*detachedServer, error) {
	servers := relay.Reader{R: tx.Tx}
	old, _, err := servers.ByAddress(r.Old)
	if err != nil || old.Login != login {
		return nil, err
	}
	server, err := servers.Server(old)
	if mail.IgnoreUndecodable(err) != nil {
		return nil, err
	}
	if server == nil && err == nil { // only the index record is left
		return nil, nil
	}
	err = removeServer(tx, relay.RemoveServer{Login: login, Name: old.Server, By: by})
	if err != nil || !r.New.IsValid() {
		return nil, err
	}
	detached := &detachedServer{client: old, address: r.New}
	if server != nil {
		detached.note = server.Note
	}
	return detached, nil
}

// attach registers the server at its new address, with its rating. It does nothing if s is nil.
func (s *detachedServer) attach(tx *txn, by string) error {
	if s == nil {
		return nil
	}
	login := s.client.Login
	holder, isRegistered, err := relay.Reader{R: tx.Tx}.ByAddress(s.address)
	if err != nil {
		return err
	}
	if isRegistered && holder.Login != login { // by a one-time code, which the provider's assignment overrides
		if err := removeServer(tx, relay.RemoveServer{Login: holder.Login, Name: holder.Server, By: by}); err != nil {
			return err
		}
	}
	put := relay.PutServer{Login: login, Name: s.address.String(), Note: s.note, MaxServers: relay.MaxServers, By: by}
	if holder.Login != login {
		if err := putServer(tx, put); err != nil {
			return err
		}
	}
	return relay.MoveReputation(tx.Tx, tx.Now, s.client, relay.Client{Login: login, Server: put.Name})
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
