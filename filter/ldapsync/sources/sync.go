package sources

import (
	"errors"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Actor is the author of the changes that no user has requested.
const Actor = "ldap"

// Begin is the command that starts a sync, and discards the one in progress. Its result is the new Status.Started.
// It fails with mail.Conflict if another sync has begun since the proposer read the source.
type Begin struct {
	Key      Key       `cbor:"1,keyasint"`
	Previous mail.Time `cbor:"2,keyasint,omitempty"` // the Status.Started that the proposer read
}

// Result implements command.WithResult.
func (Begin) Result() (_ mail.Time) { return }

// Apply records the start of the sync.
func (c Begin) Apply(tx kv.Tx, now mail.Time) (mail.Time, error) {
	s, err := Reader{tx}.Require(c.Key)
	if err != nil {
		return 0, err
	}
	if s.Status.Started != c.Previous {
		return 0, mail.Failf(mail.Conflict, "another sync of %s has just begun", c.Key.Domain)
	}
	s.Status.Started, s.Status.Finished = max(now, c.Previous+1), 0
	return s.Status.Started, table.Put(tx, c.Key.at(sourcePrefix), *s)
}

// Finish is the command that ends a sync. Its result is the new status.
//
// It keeps the previous list if the sync failed or found nothing. It also keeps the list if more than a quarter of the
// synced addresses, and more than one, would be removed, unless AcceptMissing allows that.
type Finish struct {
	Key     Key       `cbor:"1,keyasint"`
	Started mail.Time `cbor:"2,keyasint"` // the result of Begin

	Problem Problem `cbor:"3,keyasint,omitempty"`
	Detail  string  `cbor:"4,keyasint,omitempty"`

	Locals    []string `cbor:"5,keyasint,omitempty"` // normalized with learned.LocalPart
	Unchanged bool     `cbor:"6,keyasint,omitempty"` // Locals is omitted, because Reader.IsStored is true for it

	AcceptMissing int    `cbor:"7,keyasint,omitempty"` // a user allows the removal of this many addresses
	By            string `cbor:"8,keyasint"`
}

// Result implements command.WithResult.
func (Finish) Result() (_ Status) { return }

// Apply records the outcome, and updates the recipient list.
func (c Finish) Apply(tx kv.Tx, now mail.Time) (Status, error) {
	s, err := Reader{tx}.Require(c.Key)
	if err != nil {
		return Status{}, err
	}
	status := &s.Status
	if c.Started == 0 || status.Started != c.Started || status.Finished != 0 {
		return Status{}, mail.Failf(mail.Conflict, "the sync of %s was superseded by new settings or another sync", c.Key.Domain)
	}
	status.Finished, status.Problem, status.Detail, status.Missing = max(now, c.Started), c.Problem, c.Detail, 0
	if c.Problem == "" && !c.Unchanged {
		if err := c.replaceList(tx, now, status); err != nil {
			return Status{}, err
		}
	}
	if status.Problem == "" {
		status.Succeeded, status.Reconfigured = c.Started, false
	}
	return *status, table.Put(tx, c.Key.at(sourcePrefix), *s)
}

// replaceList stores the addresses, or sets status.Problem.
func (c Finish) replaceList(tx kv.Tx, now mail.Time, status *Status) error {
	old, err1 := Reader{tx}.Synced(c.Key)
	manual, err2 := Reader{tx}.Manual(c.Key)
	found := union(c.Locals, nil)
	stored, err3 := Reader{tx}.IsStored(c.Key, found)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	missing := len(without(old, found))
	switch {
	case len(found) == 0:
		status.Problem, status.Detail = Empty, "the search found no addresses"
		return nil
	case missing > max(1, len(old)/4, c.AcceptMissing):
		status.Problem, status.Missing = Shrunk, missing
		return nil
	case stored:
		return nil
	}
	overlay := kv.NewOverlay(tx)
	_, err := learned.ChangeRecipients{By: c.By, Domain: c.Key.Domain, Replace: true, Add: union(found, manual)}.Apply(overlay, now, c.Key.Login)
	if mail.KindOf(err) == mail.Limit {
		status.Problem, status.Detail = TooLarge, "the list would exceed the limit for one domain or for all domains; contact your provider"
		return nil
	}
	if err != nil {
		return err
	}
	status.Addresses = len(found)
	return errors.Join(overlay.Apply(), putLocals(tx, c.Key.at(syncedPrefix), found),
		audit(tx, now, c.By, "ldap sync", c.Key, map[string]any{"added": len(found) - len(old) + missing, "removed": missing, "synced": len(found)}))
}
