package relay

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxServers is the maximum number of servers per account. A plan may allow fewer.
const MaxServers = 100

// Server is a customer's server that may relay mail. It is either identified by its IP address, or is a sending
// account that authenticates with its own password.
type Server struct {
	Login mail.Login `cbor:"-"`
	Name  string     `cbor:"-"` // see Client.Server

	Note  string    `cbor:"1,keyasint,omitempty"` // free-form description
	Added mail.Time `cbor:"2,keyasint"`
	By    string    `cbor:"3,keyasint,omitempty"`

	// ByCode is set if only a one-time code shows that the address is the customer's. Others may use it too, as
	// with a shared smarthost or a dynamic address. PutServer clears it.
	ByCode bool `cbor:"4,keyasint,omitempty"`
}

// Client returns the server's identity as a sender.
func (s *Server) Client() Client { return Client{s.Login, s.Name} }

// Address returns the server's IP address, or the zero Addr for a sending account.
func (s *Server) Address() netip.Addr {
	a, _ := netip.ParseAddr(s.Name)
	return a
}

func accountKey(prefix string, login mail.Login) []byte {
	return append(append([]byte(prefix), login...), 0)
}

func serverKey(c Client) []byte { return clientKey(serverPrefix, c) }

func clientKey(prefix string, c Client) []byte {
	key := make([]byte, 0, len(prefix)+len(c.Login)+len(c.Server)+3)
	return append(append(append(append(key, prefix...), c.Login...), 0), c.Server...)
}

func addressKey(a netip.Addr) []byte { return a.Unmap().AppendTo([]byte(addressPrefix)) }

// Reader reads this package's records from the state store.
type Reader struct{ R kv.Reader }

// Server returns a registered server, or nil if there is none.
func (r Reader) Server(c Client) (*Server, error) {
	v, err := r.R.Get(serverKey(c))
	if err != nil || v == nil {
		return nil, err
	}
	return decodeServer(c, v)
}

// IsFormerServer reports whether c names an IP address that is no longer registered. Queued mail keeps that name when its
// server follows the account to a new address, so it counts as the mail of any of the account's servers.
func (r Reader) IsFormerServer(c Client) bool {
	if _, err := netip.ParseAddr(c.Server); err != nil {
		return false
	}
	server, err := r.Server(c)
	return err == nil && server == nil
}

// Servers iterates over an account's servers, ordered by name.
func (r Reader) Servers(login mail.Login, err *error) iter.Seq[Server] {
	prefix := accountKey(serverPrefix, login)
	return kv.ScanFunc(r.R, kv.Prefix(prefix), err, func(k, v []byte) (*Server, error) {
		return decodeServer(Client{login, string(k[len(prefix):])}, v)
	})
}

// ByAddress returns the client registered with an IP address, and whether there is one.
func (r Reader) ByAddress(a netip.Addr) (Client, bool, error) {
	if !a.IsValid() {
		return Client{}, false, nil
	}
	a = a.WithZone("").Unmap()
	login, err := r.R.Get(addressKey(a))
	if err != nil || login == nil {
		return Client{}, false, err
	}
	return Client{mail.Login(login), a.String()}, true, nil
}

// ServersIn implements directory.ServerIndex.
func (r Reader) ServersIn(n netip.Prefix, errp *error) iter.Seq[directory.Claim] {
	return func(yield func(directory.Claim) bool) {
		for c := range directory.ScanAddresses(r.R, addressPrefix, directory.SendingServer, n, errp) {
			var err error
			c.ByCode, err = r.IsByCode(Client{Login: c.Login, Server: c.Range.Addr().String()})
			if *errp = cmp.Or(*errp, err); !yield(c) {
				return
			}
		}
	}
}

// HasServers implements directory.ServerIndex.
func (r Reader) HasServers(login mail.Login) (bool, error) {
	return kv.Any(r.R, kv.Prefix(accountKey(serverPrefix, login)))
}

// Directory returns the directory as commands of a protocol version see it; see directory.Reader.Servers.
func Directory(r kv.Reader, protocol int) directory.Reader {
	if protocol < directory.AddressOwnerVersion {
		return directory.Reader{R: r}
	}
	return directory.Reader{R: r, Servers: Reader{R: r}}
}

// clientBits6 is the prefix length of the IPv6 addresses in a relay network that count as one client, because a host
// can choose any address in its /64.
const clientBits6 = 64

// ClientAt returns the client that may relay from an IP address without authentication, and whether there is one. A
// registered server takes precedence over a relay network. Each host in a relay network is a client of its own, so
// that an infected one does not get the others blocked.
func (r Reader) ClientAt(a netip.Addr) (Client, bool, error) {
	c, _, err := r.clientAt(a)
	return c, c.Login != "", err
}

// ExclusiveClientAt is like ClientAt, but ignores an address that others may share; see Server.ByCode.
func (r Reader) ExclusiveClientAt(a netip.Addr) (Client, bool, error) {
	c, exclusive, err := r.clientAt(a)
	if !exclusive {
		return Client{}, false, err
	}
	return c, true, err
}

// clientAt returns the client at an address, or the zero Client. A registration by code has no effect once the
// provider has assigned the address to another account.
func (r Reader) clientAt(a netip.Addr) (c Client, exclusive bool, err error) {
	c, registered, err := r.ByAddress(a)
	if err != nil {
		return Client{}, false, err
	}
	if registered {
		if byCode, err := r.IsByCode(c); err != nil || !byCode {
			return c, true, err
		}
		switch assignee, err := r.assignee(a); {
		case err != nil:
			return Client{}, false, err
		case assignee == "" || assignee == c.Login:
			return c, assignee != "", nil
		}
	}
	return r.networkClientAt(a)
}

// assignee returns the account that has an address as a fixed one, or else in a relay network, or "".
func (r Reader) assignee(a netip.Addr) (login mail.Login, err error) {
	dir := directory.Reader{R: r.R}
	if login, err = dir.ByAddress(a.WithZone("").Unmap()); login == "" && err == nil {
		login, _, err = dir.RelayNetworkOf(a)
	}
	return login, err
}

// IsByCode returns Server.ByCode of a registered server. It returns false if the record is missing or corrupt, so
// that the server can still relay.
func (r Reader) IsByCode(c Client) (bool, error) {
	v, err := r.R.Get(serverKey(c))
	var s Server
	return v != nil && kv.Decode(v, &s) == nil && s.ByCode, err
}

// MarkByCode sets Server.ByCode of a server that PutServer has returned.
func MarkByCode(tx kv.Tx, s *Server) error {
	s.ByCode = true
	return tx.Set(serverKey(s.Client()), kv.Encode(s))
}

// networkClientAt returns the client at an address in a relay network, and whether there is one.
func (r Reader) networkClientAt(a netip.Addr) (Client, bool, error) {
	login, network, err := directory.Reader{R: r.R}.RelayNetworkOf(a)
	if login == "" {
		return Client{}, false, err
	}
	if a = a.WithZone("").Unmap(); a.Is6() {
		a = netip.PrefixFrom(a, max(clientBits6, network.Bits())).Masked().Addr()
	}
	return Client{login, a.String()}, true, nil
}

func decodeServer(c Client, v []byte) (*Server, error) {
	s := &Server{Login: c.Login, Name: c.Server}
	if err := kv.Decode(v, s); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the record of server %s is damaged: %w", c, err)}
	}
	return s, nil
}

// PutServer is the command that registers a server or updates its note.
type PutServer struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Name       string     `cbor:"2,keyasint"`
	Note       string     `cbor:"3,keyasint,omitempty"`
	MaxServers int        `cbor:"4,keyasint"` // the account's limit
	By         string     `cbor:"5,keyasint"`
}

// NoResult implements command.WithoutResult.
func (PutServer) NoResult() {}

// RemoveServer is the command that revokes a server's permission to relay.
type RemoveServer struct {
	Login mail.Login `cbor:"1,keyasint"`
	Name  string     `cbor:"2,keyasint"`
	By    string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (RemoveServer) NoResult() {}

const maxNoteBytes = 200

// Apply stores the server and returns the previous record, if any, and the new one. The caller must have checked
// that the account exists and that the IP address is not otherwise assigned to another account.
func (c PutServer) Apply(tx kv.Tx, now mail.Time) (old, updated *Server, err error) {
	name, err := ParseServerName(c.Name)
	if err != nil {
		return nil, nil, mail.Fail(mail.Invalid, err.Error())
	}
	if len(c.Note) > maxNoteBytes {
		return nil, nil, mail.Failf(mail.Invalid, "the note is too long: %d bytes (limit %d)", len(c.Note), maxNoteBytes)
	}
	updated = &Server{Login: c.Login, Name: name, Note: c.Note, Added: now, By: c.By}
	if old, err = (Reader{tx}).Server(updated.Client()); err != nil && !mail.IsUndecodable(err) {
		return nil, nil, err
	}
	if old == nil {
		if err := c.checkLimit(tx); err != nil {
			return nil, nil, err
		}
	} else {
		updated.Added, updated.By = old.Added, old.By
	}
	if a := updated.Address(); a.IsValid() {
		other, known, err := Reader{tx}.ByAddress(a)
		if err != nil {
			return nil, nil, err
		}
		if known && other.Login != c.Login {
			return nil, nil, mail.Failf(mail.Exists, "address %s is a server of account %s, and cannot be shared", a, other.Login)
		}
		if err := tx.Set(addressKey(a), []byte(c.Login)); err != nil {
			return nil, nil, err
		}
	}
	return old, updated, tx.Set(serverKey(updated.Client()), kv.Encode(updated))
}

// checkLimit returns an error if the account has reached its limit of servers.
func (c *PutServer) checkLimit(tx kv.Tx) (err error) {
	n := 0
	for range (Reader{tx}).Servers(c.Login, &err) {
		n++
	}
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if limit := min(c.MaxServers, MaxServers); n >= limit {
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d servers; remove one first: bsmtpd relay server list %s", c.Login, n, c.Login)
	}
	return nil
}

// Apply deletes the server and returns it. It fails with mail.NotFound if there is none.
func (c RemoveServer) Apply(tx kv.Tx) (*Server, error) {
	name, err := ParseServerName(c.Name)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, err.Error())
	}
	client := Client{c.Login, name}
	old, err := Reader{tx}.Server(client)
	switch {
	case err != nil && !mail.IsUndecodable(err):
		return nil, err
	case err != nil:
		old = &Server{Login: c.Login, Name: name}
	case old == nil:
		return nil, mail.Failf(mail.NotFound, "account %s has no server %s", c.Login, name)
	}
	return old, deleteServer(tx, old)
}

func deleteServer(tx kv.Tx, s *Server) error {
	if a := s.Address(); a.IsValid() {
		if err := tx.Delete(addressKey(a)); err != nil {
			return err
		}
	}
	return errors.Join(tx.Delete(listingKey(s.Client())), tx.Delete(serverKey(s.Client())))
}

// PurgeAccount deletes all of an account's relay records, including its usage.
func PurgeAccount(tx kv.Tx, login mail.Login) error {
	return errors.Join(DeleteAccount(tx, login), kv.DeletePrefix(tx, accountKey(usagePrefix, login)))
}

// DeleteAccount deletes an account's relay records except its usage, which may not have been billed yet.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	return errors.Join(deleteServers(tx, login), RecordKinds.DeleteAccount(tx, login))
}

func deleteServers(tx kv.Tx, login mail.Login) error {
	prefix := accountKey(serverPrefix, login)
	var names []string
	var err error
	for k := range tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		names = append(names, string(k[len(prefix):]))
	}
	for _, name := range names {
		if err == nil {
			err = deleteServer(tx, &Server{Login: login, Name: name})
		}
	}
	return err
}
