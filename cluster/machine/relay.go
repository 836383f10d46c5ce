package machine

import (
	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// recordReputationChange emits an effect, a feed event and an audit record for a change in the reputation of a
// customer's server.
func (tx *txn) recordReputationChange(c relay.Client, status relay.Status, by, reason string) error {
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectReputation, Login: c.Login, Text: c.Server})
	if err := tx.publishStatus(c.Login, "server", c.String(), status.String()); err != nil {
		return err
	}
	return tx.audit(by, "relay server "+status.String(), "account/"+string(c.Login), auditJSON(map[string]any{"server": c.String()}), reason)
}

// recordAbuse records the abuse signals that nodes have collected about customers' servers, and returns the
// resulting reputation changes.
func recordAbuse(tx *txn, c relay.RecordAbuse) ([]relay.StatusChange, error) {
	changes, err := c.Apply(tx.Tx, tx.Now, func(login mail.Login) (bool, error) {
		a, err := directory.Reader{R: tx.Tx}.Account(login)
		if mail.IsUndecodable(err) {
			return true, nil // an undecodable account still exists
		}
		return a != nil, err
	})
	if err != nil {
		return nil, err
	}
	return changes, tx.recordStatusChanges(changes)
}

// recordFailures records the delivery failures of customers' mail, and returns the resulting reputation changes.
func recordFailures(tx *txn, c relay.RecordFailures) ([]relay.StatusChange, error) {
	changes, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return nil, err
	}
	return changes, tx.recordStatusChanges(changes)
}

// recordComplaint records a feedback loop complaint, and returns the resulting reputation change.
func recordComplaint(tx *txn, c relay.RecordComplaint) ([]relay.StatusChange, error) {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Message.Client.Login)
	if err := mail.IgnoreUndecodable(err); err != nil {
		return nil, err
	}
	if a == nil || a.LocalAfter(c.Message.Submitted) {
		return nil, mail.Fail(mail.NotFound, "the sending account no longer exists")
	}
	changes, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return nil, err
	}
	return changes, tx.recordStatusChanges(changes)
}

// recordStatusChanges calls recordReputationChange for changes that result from evidence.
func (tx *txn) recordStatusChanges(changes []relay.StatusChange) error {
	for _, ch := range changes {
		if err := tx.recordReputationChange(ch.Client, ch.To, relay.Actor, ch.Reason); err != nil {
			return err
		}
	}
	return nil
}

// SendBurstAlarm is the command that queues the notice for the relay.BurstAlarm that was raised at the time At. If
// there is no contact address, Notice has no Targets and the alarm is only cleared.
type SendBurstAlarm struct {
	Client relay.Client  `cbor:"1,keyasint"`
	At     mail.Time     `cbor:"2,keyasint"`
	Notice spool.Enqueue `cbor:"3,keyasint"`
}

func (c SendBurstAlarm) notice() (notice, error) { return newNotice(c.Notice, "a burst alarm") }

// record clears the alarm. It succeeds only once for each alarm.
func (c SendBurstAlarm) record(tx *txn) (send bool, err error) {
	return true, relay.ClearBurstAlarm(tx.Tx, c.Client, c.At)
}

// SendAbuseNotice is the command that queues a notice that the reputation of a customer's server was lowered at the
// time Since. If there is no contact address, Notice has no Targets and the change is only marked as notified.
type SendAbuseNotice struct {
	Client relay.Client  `cbor:"1,keyasint"`
	Since  mail.Time     `cbor:"2,keyasint"`
	Notice spool.Enqueue `cbor:"3,keyasint"`
}

func (c SendAbuseNotice) notice() (notice, error) {
	return newNotice(c.Notice, "an abuse notification")
}

// record marks the reputation change as notified. It succeeds only once for each change.
func (c SendAbuseNotice) record(tx *txn) (send bool, err error) {
	return true, relay.MarkNotified(tx.Tx, c.Client, c.Since)
}

func setServerStatus(tx *txn, c relay.SetStatus) error {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Client.Login)
	if err == nil && a == nil {
		err = mail.Failf(mail.NotFound, "there is no account %s", c.Client.Login)
	}
	if err != nil {
		return err
	}
	apply := c.Apply
	if !tx.Since(relay.ReputationVersion) {
		apply = c.ApplyLegacy
	}
	if _, err := apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.recordReputationChange(c.Client, c.Status, c.By, c.Reason)
}

func putServer(tx *txn, c relay.PutServer) error {
	a, err := directory.Reader{R: tx.Tx}.Account(c.Login)
	if err == nil && a == nil {
		err = mail.Failf(mail.NotFound, "there is no account %s", c.Login)
	}
	if err != nil {
		return err
	}
	old, updated, err := c.Apply(tx.Tx, tx.Now)
	if err == nil && updated.Address().IsValid() && (old == nil || old.ByCode) { // an existing conflict stays editable
		err = tx.directory().CheckClaim(directory.AddressClaim(c.Login, directory.SendingServer, updated.Address()), true, nil)
	}
	if err == nil && tx.Since(19) {
		err = registration.DeleteRequest(tx.Tx, tx.Now, c.Login, updated.Address())
	}
	if err != nil || old != nil && *old == *updated {
		return err
	}
	return tx.audit(c.By, "relay server add", "account/"+string(c.Login), auditJSON(map[string]any{"server": updated.Name, "note": updated.Note}), "")
}

func removeServer(tx *txn, c relay.RemoveServer) error {
	old, err := c.Apply(tx.Tx)
	if err == nil {
		err = credentials.DeleteSendingAccount(tx.Tx, old.Client())
	}
	if err != nil {
		return err
	}
	return tx.audit(c.By, "relay server remove", "account/"+string(c.Login), auditJSON(map[string]any{"server": old.Name}), "")
}

// AddServer is the command with which a customer adds a sending server. A sending account gets its password in the
// same transaction. Notice, for the provider, is queued only if the command results in a new request.
type AddServer struct {
	Add    registration.Add `cbor:"1,keyasint"`
	Hash   pwhash.Hash      `cbor:"2,keyasint,omitempty"` // empty for an IP address
	Notice spool.Enqueue    `cbor:"3,keyasint"`
}

func (c AddServer) notice() (notice, error) { return newNotice(c.Notice, "a server request") }

func (c AddServer) record(tx *txn) (send bool, err error) {
	requested, err := c.Add.Apply(tx.Tx, tx.Now)
	if err != nil || c.Hash == "" {
		return requested, err
	}
	results, err := putSecrets(tx, credentials.Put{Items: []credentials.Item{{Login: c.Add.Login, Server: c.Add.Name, Hash: c.Hash}}, By: c.Add.By})
	if err != nil {
		return false, err
	}
	return false, results[0].Err()
}

// VerifyServer is the command that registers an address that has sent its one-time code, and notifies the customer.
type VerifyServer struct {
	Verify registration.Verify `cbor:"1,keyasint"`
	Notice spool.Enqueue       `cbor:"2,keyasint"`
}

func (c VerifyServer) notice() (notice, error) { return newNotice(c.Notice, "a server verification") }

func (c VerifyServer) record(tx *txn) (send bool, err error) {
	return true, c.Verify.Apply(tx.Tx, tx.Now)
}

// DecideServer is the command that approves or refuses a customer's request for a sending server, and notifies the
// customer.
type DecideServer struct {
	Decide registration.Decide `cbor:"1,keyasint"`
	Notice spool.Enqueue       `cbor:"2,keyasint"`
}

func (c DecideServer) notice() (notice, error) { return newNotice(c.Notice, "a server decision") }

func (c DecideServer) record(tx *txn) (send bool, err error) {
	return true, c.Decide.Apply(tx.Tx, tx.Now)
}

// removeOwnServer removes a server at the customer's request.
func removeOwnServer(tx *txn, c registration.Remove) error {
	if err := c.Check(tx.Tx, tx.Now); err != nil {
		return err
	}
	return removeServer(tx, c.Server)
}
