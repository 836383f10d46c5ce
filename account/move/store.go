package move

import (
	"fmt"
	"iter"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

var (
	outgoingTable = kv.Table[Outgoing]{Prefix: outgoingPrefix, DecodeError: damagedRecord}
	incomingTable = kv.Table[Incoming]{Prefix: incomingPrefix, DecodeError: damagedRecord}
)

func damagedRecord(key []byte, err error) error {
	return &mail.Error{Op: "move", Kind: mail.Broken, Err: fmt.Errorf("record %q: %w", key, err)}
}

func loginKey(prefix string, login mail.Login) []byte { return []byte(prefix + string(login)) }

func incomingKey(ref Ref) []byte {
	return []byte(incomingPrefix + string(ref.Login) + "/" + string(ref.ID))
}

// Reader reads the records of moves. Its methods return disk errors, or mail.Broken for an undecodable record.
type Reader struct{ R kv.Reader }

// Outgoing returns the latest move of an account away from this cluster, or nil if there is none.
func (r Reader) Outgoing(login mail.Login) (*Outgoing, error) {
	return outgoingTable.Get(r.R, loginKey(outgoingPrefix, login))
}

// Covering is like Outgoing, but returns the move of its owner for a user mailbox.
func (r Reader) Covering(login mail.Login) (*Outgoing, error) {
	owner, err := directory.Reader{R: r.R}.MovesWith(login)
	if err != nil {
		return nil, err
	}
	return r.Outgoing(owner)
}

// logins returns the login of an account, followed by those of its user mailboxes.
func (r Reader) logins(account mail.Login) ([]mail.Login, error) {
	return directory.Reader{R: r.R}.LoginsOf(account)
}

// AllOutgoing iterates in login order over the outgoing moves after the given login, including finished ones.
func (r Reader) AllOutgoing(after mail.Login, err *error) iter.Seq[Outgoing] {
	return outgoingTable.ScanAfter(r.R, string(after), err)
}

// ActiveOutgoing iterates in login order over the outgoing moves that are not over.
func (r Reader) ActiveOutgoing(err *error) iter.Seq[Outgoing] {
	return kv.ScanFunc(r.R, kv.Prefix(activePrefix), err, func(key, _ []byte) (*Outgoing, error) {
		return r.Outgoing(mail.Login(key[len(activePrefix):]))
	})
}

// Incoming returns a move to this cluster, or nil if it is unknown.
func (r Reader) Incoming(ref Ref) (*Incoming, error) { return incomingTable.Get(r.R, incomingKey(ref)) }

// AllIncoming iterates over all moves to this cluster, or over those of one login unless it is empty.
func (r Reader) AllIncoming(login mail.Login, err *error) iter.Seq[Incoming] {
	if login == "" {
		return incomingTable.ScanAfter(r.R, "", err)
	}
	return incomingTable.Scan(r.R, kv.Prefix(incomingKey(Ref{Login: login})), err)
}

// Staged returns the incoming move that holds a login's names, or nil. It is Staging or Canceled.
func (r Reader) Staged(login mail.Login) (*Incoming, error) {
	id, err := r.R.Get(loginKey(stagingPrefix, login))
	if err != nil || id == nil {
		return nil, err
	}
	return r.Incoming(Ref{Login: login, ID: ID(id)})
}

// AllStaged iterates in login order over the incoming moves that hold names.
func (r Reader) AllStaged(err *error) iter.Seq[Incoming] {
	return kv.ScanFunc(r.R, kv.Prefix(stagingPrefix), err, func(key, id []byte) (*Incoming, error) {
		return r.Incoming(Ref{Login: mail.Login(key[len(stagingPrefix):]), ID: ID(id)})
	})
}

// Arrival returns the latest move that opened an account with this login here, or nil.
func (r Reader) Arrival(login mail.Login) (latest *Incoming, err error) {
	for in := range r.AllIncoming(login, &err) {
		if in.Phase == Opened && (latest == nil || in.Changed > latest.Changed) {
			latest = &in
		}
	}
	return latest, err
}

// MovedIn returns when a move last took over a login in this cluster, or 0. Moving back does not count.
func (r Reader) MovedIn(login mail.Login) (at mail.Time, err error) {
	for in := range r.AllIncoming(login, &err) {
		if in.Phase == Opened && !in.Returned {
			at = max(at, in.Began)
		}
	}
	return at, err
}

// Candidate describes an account to the cluster that it is to move to.
type Candidate struct {
	Names directory.Names `cbor:"1,keyasint" json:"names"`

	// Earlier lists the moves that brought the account to the source. By it, a cluster that still forwards the
	// account's mail distinguishes its return from another customer with the same login.
	Earlier []ID `cbor:"2,keyasint,omitempty" json:"earlier,omitempty"`
}

// Candidate describes an account of this cluster. It returns mail.NotFound if there is none.
func (r Reader) Candidate(login mail.Login) (c Candidate, err error) {
	if c.Names, err = (directory.Reader{R: r.R}).Names(login); err != nil {
		return c, err
	}
	for server := range (relay.Reader{R: r.R}).Servers(login, &err) {
		if address := server.Address(); address.IsValid() {
			c.Names.Servers = append(c.Names.Servers, address)
		}
	}
	if err != nil {
		return c, err
	}
	in, err := r.Arrival(login)
	if in != nil && len(in.Earlier) > 0 {
		c.Earlier = in.Earlier
	}
	return c, err
}

// Conflicts describes everything that keeps move id from reserving a candidate's names in this cluster. id may be
// empty, for a dry run. protocol is the version whose rules apply.
func (r Reader) Conflicts(id ID, c *Candidate, protocol int) (conflicts []string, err error) {
	if err := c.Names.Check(); err != nil {
		return nil, err
	}
	login, dir := c.Names.Login, relay.Directory(r.R, protocol)
	staged, err := r.Staged(login)
	if err != nil {
		return nil, err
	}
	out, err := r.Outgoing(login)
	if err != nil {
		return nil, err
	}
	account, err := dir.Account(login)
	if err != nil {
		return nil, err
	}
	switch {
	case staged != nil && staged.ID == id:
	case staged != nil && staged.Phase == Staging:
		conflicts = append(conflicts, fmt.Sprintf("account %s is already moving here from %s", login, staged.From))
	case staged != nil && !staged.Purged:
		conflicts = append(conflicts, fmt.Sprintf("the data of a canceled move of account %s is still being deleted; try again shortly", login))
	case account != nil && !(out.IsForwarding() && slices.Contains(c.Earlier, out.ID)):
		conflicts = append(conflicts, fmt.Sprintf("account %s already exists", login))
	case out != nil && out.Returning && !slices.Contains(c.Earlier, out.ID):
		conflicts = append(conflicts, fmt.Sprintf("login %s is reserved for an account that was moving back; to release it, run at the destination: bsmtpd account move %[1]s --end-forwarding", login))
	}
	taken, err := dir.TakenNames(&c.Names)
	return append(conflicts, taken...), err
}

func (o *Outgoing) enter(phase Phase, now mail.Time) {
	o.Phase, o.Changed, o.DrainUntil = phase, now, 0
	if !o.IsActive() {
		o.Secret, o.Full, o.FullMailboxes = "", false, nil
		o.clearProblem()
	}
}

func (o *Outgoing) clearProblem() { o.Problem, o.ProblemCause, o.FailingSince = "", 0, 0 }

func (o *Outgoing) store(tx kv.Tx) error {
	err := outgoingTable.Put(tx, loginKey(outgoingPrefix, o.Login), *o)
	switch {
	case err != nil:
	case o.IsActive():
		err = tx.Set(loginKey(activePrefix, o.Login), nil)
	default:
		err = tx.Delete(loginKey(activePrefix, o.Login))
	}
	if err != nil {
		return err
	}
	return updateState(tx, o.Login)
}

func (in *Incoming) store(tx kv.Tx) error {
	if err := incomingTable.Put(tx, incomingKey(in.Ref), *in); err != nil {
		return err
	}
	return updateState(tx, in.Login)
}

// updateState derives a login's directory.MoveState from its moves. An account that is moving back keeps having its
// mail forwarded until Reserve.Final.
func updateState(tx kv.Tx, login mail.Login) error {
	out, err := Reader{R: tx}.Outgoing(login)
	if err != nil {
		return err
	}
	staged, err := tx.Get(loginKey(stagingPrefix, login))
	if err != nil {
		return err
	}
	state := directory.NotMoving
	switch {
	case out.IsActive() && out.Phase == Forwarding:
		state = directory.MovedAway
	case out.IsActive() && out.Phase != Copying, staged != nil:
		state = directory.MoveClosed
	case out.IsActive() && out.DrainUntil != 0:
		state = directory.MoveDraining
	}
	return directory.SetMoveState(tx, login, state)
}

// audit records a step of a move. It must not be given the secret.
func audit(tx kv.Tx, now mail.Time, by, step string, ref Ref, detail string) error {
	return directory.AuditRecord{By: by, Action: "account move " + step, Object: "account/" + string(ref.Login),
		Reason: fmt.Sprintf("move %s %s", ref.ID, detail)}.Apply(tx, now)
}
