package move

import (
	"encoding/binary"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Exemption is a set of changes that a command may make to a frozen account.
type Exemption uint8

// The exemptions.
const (
	AuditOnly Exemption = 1 << iota // add to its audit log
	NewMail                         // add or change the mail that is to be forwarded
	AnyChange
)

// Guard protects the records of frozen accounts. It is a table of the frozen record kinds, by their key prefix.
type Guard map[string]guardedKind

type guardedKind struct {
	needs   Exemption // the exemption that allows a change
	byQueue bool      // a queue follows the prefix, not a login
}

// NewGuard returns the guard for those of the kinds that are frozen; see record.Move.
func NewGuard(kinds record.Kinds) Guard {
	g, exemptions := Guard{}, map[record.Move]Exemption{record.FrozenExceptMail: NewMail, record.FrozenExceptAudit: AuditOnly}
	for _, k := range kinds {
		if field, _ := k.OwnerField(); k.Move.IsFrozen() {
			g[k.Prefix] = guardedKind{needs: exemptions[k.Move], byQueue: field == record.Queue}
		}
	}
	return g
}

// Check returns the account's directory.MoveState.Err if the keys that a command has set or deleted belong to a frozen
// account. Otherwise it returns the moved accounts whose mail to forward has changed. keys must be sorted.
func (g Guard) Check(pending kv.Reader, keys []string, allowed Exemption) (toForward []mail.Login, err error) {
	if allowed&AnyChange != 0 {
		return nil, nil
	}
	for _, key := range keys {
		login, id, needs, guarded := g.parseKey(key)
		if !guarded || needs&allowed&AuditOnly != 0 {
			continue
		}
		state, err := directory.Reader{R: pending}.MoveState(login)
		if err != nil {
			return nil, err
		}
		if !state.IsFrozen() {
			continue
		}
		o, err := Reader{R: pending}.Covering(login)
		if err != nil {
			return nil, err
		}
		if needs&allowed == 0 || !o.IsForwarding() || id != 0 && id <= o.Boundary {
			return nil, state.Err(login)
		}
		if !slices.Contains(toForward, o.Login) {
			toForward = append(toForward, o.Login)
		}
	}
	return toForward, nil
}

// parseKey returns the owner of a guarded record, the message that it describes, if any, and the exemption that a
// change needs.
func (g Guard) parseKey(key string) (login mail.Login, id mail.ID, needs Exemption, guarded bool) {
	n := strings.IndexByte(key, '/') + 1
	kind, guarded := g[key[:n]]
	if !guarded {
		return "", 0, 0, false
	}
	name, rest, _ := strings.Cut(key[n:], "\x00")
	if !kind.byQueue {
		name, _, _ = strings.Cut(name, "/")
		return mail.Login(name), 0, kind.needs, true
	}
	if kind.needs == NewMail {
		if len(rest) < 8 {
			return "", 0, 0, false
		}
		if id = mail.ID(binary.BigEndian.Uint64([]byte(rest[:8]))); id == 0 {
			kind.needs = 0
		}
	}
	login = spool.QueueName(name).Login()
	return login, id, kind.needs, login != ""
}
