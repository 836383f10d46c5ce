package machine

import (
	"reflect"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/outage"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// This file implements the downgrade of the replicated state. The target build supports only the commands of
// protocol version DowngradeProtocol and the records that they write. The cluster therefore applies the Downgrade
// command first. From that log entry on, no member advertises a higher version, and the records written by newer
// commands are converted to the older format. Data that is newer than record.LastDowngradable is not converted:
// CheckDowngrade refuses it. The tests in test/upgrade run the downgrade against the older build.
//
// A node running this build advertises its protocol version again when it starts. Once all nodes have done so, the
// downgrade is undone. As long as one member is at the older version, no newer command is proposed.

// DowngradeProtocol is the protocol version of the build that Downgrade targets. The tests in test/upgrade
// downgrade to that build.
const DowngradeProtocol = 1

// DowngradeBatch is the usual Downgrade.Limit: the number of records of each kind that one step changes.
const DowngradeBatch = 1000

// deleteBatchFactor multiplies Downgrade.Limit for the filter's learned state and the records of accepted
// recipients. There may be millions of these, and they only need to be deleted. It also applies to audit records,
// because each step scans the whole audit log.
const deleteBatchFactor = 20

// Downgrade is the command for one step of a downgrade. It converts up to Limit records of each kind. The scan of
// presence records resumes after AfterLogin.
type Downgrade struct {
	By         string     `cbor:"1,keyasint,omitempty"` // for the audit log; set in the first step only
	AfterLogin mail.Login `cbor:"2,keyasint,omitempty"`
	Limit      int        `cbor:"3,keyasint"`

	// AfterMessage is the message after which the scan of messages resumes.
	AfterMessage spool.Item `cbor:"4,keyasint,omitzero"`
}

// DowngradeResult is the result of one Downgrade step.
type DowngradeResult struct {
	Changed     int        // number of records changed
	LastLogin   mail.Login `cbor:"Last"`   // AfterLogin for the next step
	LastMessage spool.Item `cbor:"Copies"` // AfterMessage for the next step
	More        bool       // another step is needed
}

// CheckDowngrade returns a mail.Conflict error if the state has data that is newer than record.LastDowngradable.
func CheckDowngrade(r kv.Reader) error { return RecordKinds.CheckDowngrade(r) }

func applyDowngrade(tx *txn, c Downgrade) (DowngradeResult, error) {
	if c.Limit < 1 {
		return DowngradeResult{}, mail.Fail(mail.Invalid, "a downgrade step needs a positive record limit")
	}
	if c.AfterLogin == "" && c.AfterMessage == (spool.Item{}) {
		if err := CheckDowngrade(tx.Tx); err != nil {
			return DowngradeResult{}, err
		}
		if err := (directory.Reader{R: tx.Tx}).CheckDowngrade(); err != nil {
			return DowngradeResult{}, err
		}
		if err := (port25.Reader{R: tx.Tx}).CheckDowngrade(); err != nil {
			return DowngradeResult{}, err
		}
		if err := (move.Reader{R: tx.Tx}).CheckDowngrade(); err != nil {
			return DowngradeResult{}, err
		}
		if err := (relay.Reader{R: tx.Tx}).CheckDowngrade(); err != nil {
			return DowngradeResult{}, err
		}
	}
	if err := (sources.Reader{R: tx.Tx}).CheckDowngrade(); err != nil { // every step deletes recipient lists
		return DowngradeResult{}, err
	}
	if err := (body.Reader{R: tx.Tx}).CheckDowngrade(); err != nil {
		return DowngradeResult{}, err
	}
	if tx.feeds != nil { // A standalone node has no member record, so nothing else would mark the gap in the feeds while the older build runs.
		if err := events.RecordInterruption(tx.Tx, tx.Now); err != nil {
			return DowngradeResult{}, err
		}
	}
	if err := membership.Downgrade(tx.Tx, DowngradeProtocol); err != nil {
		return DowngradeResult{}, err
	}
	if err := tx.Tx.Delete([]byte(protocolKey)); err != nil {
		return DowngradeResult{}, err
	}
	if c.By != "" {
		if err := tx.audit(c.By, "cluster downgrade", "cluster", "", ""); err != nil {
			return DowngradeResult{}, err
		}
	}
	return downgradeState(&tx.Txn, c)
}

// downgradeState converts one batch of records to the format of DowngradeProtocol. The steps, their order and their
// limits decide what a log entry changes, so they must stay as they are.
//
// Customers get the records that are record.Kept back after the next upgrade.
func downgradeState(tx *spool.Txn, c Downgrade) (res DowngradeResult, err error) {
	run := func(limit int, step func(int) (int, error)) {
		if err == nil {
			n := 0
			n, err = step(limit)
			res.Changed += n
			res.More = res.More || n == limit
		}
	}
	stateStep := func(step func(kv.Tx, int) (int, error)) func(int) (int, error) {
		return func(limit int) (int, error) { return step(tx.Tx, limit) }
	}
	spoolStep := func(step func(*spool.Txn, int) (int, error)) func(int) (int, error) {
		return func(limit int) (int, error) { return step(tx, limit) }
	}
	drop := func(limit int, kinds ...*record.Kind) { run(limit, stateStep(record.Kinds(kinds).Drop)) }
	drop(c.Limit, folders.DowngradeKinds...)
	run(c.Limit, func(limit int) (int, error) { return purgeRemovedDomains(tx, "", limit) })
	run(c.Limit, spoolStep(catalog.Downgrade))
	run(c.Limit, spoolStep(spool.DowngradeTrash))
	drop(c.Limit, spool.ProblemRecords, spool.SplitRecords, spool.DowntimeRecords)
	drop(c.Limit*deleteBatchFactor, spool.AcceptedRecords)
	drop(c.Limit, quota.RecordKinds...)
	drop(c.Limit*deleteBatchFactor, learned.RecordKinds...)
	drop(c.Limit, votes.RecordKinds...)
	drop(c.Limit, lists.RecordKinds...)
	drop(c.Limit, policy.RecordKinds...)
	drop(c.Limit, findings.RecordKinds...)
	drop(c.Limit, rulebook.RecordKinds...)
	drop(c.Limit, claims.RecordKinds...)
	drop(c.Limit, outage.RecordKinds...)
	drop(c.Limit, relay.RecordKinds...)
	drop(c.Limit, history.RecordKinds...)
	if err != nil {
		return res, err
	}
	changed := 0
	if c.AfterMessage == (spool.Item{}) { // presence records are converted first, then messages
		if changed, res.LastLogin, err = directory.DowngradePresence(tx.Tx, c.AfterLogin, c.Limit); err != nil {
			return res, err
		}
		res.Changed += changed
	}
	if res.LastLogin == "" {
		changed, res.LastMessage, err = spool.DowngradeMessages(tx, c.AfterMessage, c.Limit)
		res.Changed += changed
	}
	drop(c.Limit, spool.DigestRecords)
	run(c.Limit, spoolStep(spool.DowngradeDSNs))
	drop(c.Limit, spool.HoldEndRecords)
	drop(c.Limit, spool.LifetimeRecords)
	drop(c.Limit, users.RecordKinds...)
	drop(c.Limit, directory.RecordKinds...)
	res.More = res.More || res.LastLogin != "" || res.LastMessage != (spool.Item{})
	if !res.More { // run these last, because they scan all queues, domains or audit records
		run(c.Limit, spoolStep(spool.DowngradeQueues))
		run(c.Limit, stateStep(directory.ClearRouteSetters))
		run(c.Limit, stateStep(downgradeCredentials))
		run(c.Limit*deleteBatchFactor, stateStep(directory.DowngradeAudit))
		run(c.Limit, func(limit int) (int, error) { return directory.DowngradeDomains(tx.Tx, tx.Now, limit) })
	}
	return res, err
}

// NeedsDowngrade reports whether the state has records that a build at DowngradeProtocol cannot read. It does a dry
// run of the downgrade. The caller must discard tx.
func (m *Machine) NeedsDowngrade(tx kv.Tx) (bool, error) {
	if m.protocol != 0 {
		return true, nil
	}
	overlay, ids := kv.NewOverlay(tx), 0
	newID := func() mail.ID { ids++; return mail.NewID(m.applied+1, ids-1) }
	for c := (Downgrade{Limit: DowngradeBatch}); ; {
		res, err := downgradeState(&m.begin(overlay, m.protocol, history.Writer{}, newID).Txn, c)
		if err != nil || res.Changed > 0 || !res.More {
			return res.Changed > 0, err
		}
		c.AfterLogin, c.AfterMessage = res.LastLogin, res.LastMessage
	}
}

// downgradeCredentials removes up to limit records with fields that builds before protocol version 15 cannot decode.
func downgradeCredentials(tx kv.Tx, limit int) (int, error) {
	sessions, err := users.EndNewerSessions(tx, limit)
	if err != nil || sessions == limit {
		return sessions, err
	}
	secrets, err := credentials.DeleteRevoked(tx, limit-sessions)
	return sessions + secrets, err
}

// ExceedsProtocol reports whether a build at the given protocol version cannot apply a log entry. It also returns
// true if the entry does not decode.
func ExceedsProtocol(protocol int, entry []byte) bool {
	h, cmds, err := decodeEntry(entry)
	if h.Protocol > protocol {
		return true
	}
	for _, c := range cmds {
		if spec, ok := commands[c.kind]; !ok || spec.protocol > protocol || payloadProtocol(spec, c.payload) > protocol {
			return true
		}
	}
	return err != nil
}

// payloadProtocol returns the protocol version that the field values of an encoded payload require, or 0 if any
// will do.
func payloadProtocol(spec commandSpec, payload []byte) int {
	c := reflect.New(spec.payloadType)
	if _, ok := c.Interface().(versionedPayload); !ok || kv.Decode(payload, c.Interface()) != nil {
		return 0
	}
	return c.Interface().(versionedPayload).MinProtocol()
}
