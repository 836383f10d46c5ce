package machine

import (
	"reflect"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// The way back to the release before. It knows only commands of level DowngradeProtocol, and the
// rows that they write. So first the cluster steps back: from one entry of the log on no
// member says that it knows more, and what newer commands have written is put as the release
// before has it. Whoever adds such a row, or a field of one, takes it back here (downgradeState);
// test/upgrade walks the way with that program.
//
// A node of this build that starts says again what it knows. When all have, the step is
// undone; while one is older, nothing newer is proposed anyhow.

// DowngradeProtocol is the level of the build to which Downgrade leads back; test/upgrade walks there.
const DowngradeProtocol = 1

// DowngradeBatch are changed by one Downgrade.
const DowngradeBatch = 1000

// deleteBatchFactor of the filter's memory go for each of other rows. There may be millions, and they
// are only deleted.
const deleteBatchFactor = 20

// Downgrade is a part of the way: so many rows of each kind, those of presence after a login.
type Downgrade struct {
	By         string     `cbor:"1,keyasint,omitempty"` // of the first part, for the audit
	AfterLogin mail.Login `cbor:"2,keyasint,omitempty"`
	Limit      int        `cbor:"3,keyasint"`

	// AfterMessage is the message after which this part looks at messages.
	AfterMessage spool.Item `cbor:"4,keyasint,omitzero"`
}

// DowngradeResult says what a Downgrade did.
type DowngradeResult struct {
	Changed   int        // rows
	LastLogin mail.Login `cbor:"Last"`   // the After of the next part
	LastCopy  spool.Item `cbor:"Copies"` // and its Copies
	More      bool       // there is a next part
}

func applyDowngrade(tx *txn, c Downgrade) (DowngradeResult, error) {
	if c.Limit < 1 {
		return DowngradeResult{}, mail.Fail(mail.Invalid, "a downgrade step needs a positive record limit")
	}
	if tx.feeds != nil { // a node that is alone is no member, and nothing else would tell of its time with the release before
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

// downgradeState puts rows as the release before has them. The settings and keys of filter/policy stay, and so do
// folders, feeds, webhooks and the dossiers of package port25: that release passes over them, and customers find them again after the next upgrade.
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
	run(c.Limit, stateStep(folders.Downgrade))
	run(c.Limit, func(limit int) (int, error) { return purgeRemovedDomains(tx, "", limit) })
	run(c.Limit, spoolStep(catalog.Downgrade))
	run(c.Limit, spoolStep(spool.DowngradeTrash))
	run(c.Limit, stateStep(spool.DeleteAllProblems))
	run(c.Limit*deleteBatchFactor, stateStep(spool.DeleteAllAccepted))
	run(c.Limit, stateStep(quota.DeleteWarnings))
	run(c.Limit*deleteBatchFactor, stateStep(learned.DeleteAll))
	run(c.Limit, stateStep(lists.DeleteAll))
	run(c.Limit, stateStep(policy.ClearEnforced))
	run(c.Limit, stateStep(findings.DeleteAll))
	run(c.Limit, stateStep(rulebook.DeleteAll))
	run(c.Limit, (&history.Writer{Tx: tx.Tx}).Downgrade)
	if err != nil {
		return res, err
	}
	changed := 0
	if c.AfterMessage == (spool.Item{}) { // logins first, and messages when these are through
		if changed, res.LastLogin, err = directory.DowngradePresence(tx.Tx, c.AfterLogin, c.Limit); err != nil {
			return res, err
		}
		res.Changed += changed
	}
	if res.LastLogin == "" {
		changed, res.LastCopy, err = spool.DowngradeMessages(tx, c.AfterMessage, c.Limit)
		res.Changed += changed
	}
	run(c.Limit, stateStep(spool.DeleteAllDigestPositions))
	run(c.Limit, spoolStep(spool.DeleteAllDelayDSNs))
	run(c.Limit, stateStep(spool.DeleteAllHoldEnds))
	run(c.Limit, stateStep(spool.DeleteAllLifetimes))
	run(c.Limit, stateStep(users.DeletePasskeys))
	run(c.Limit, stateStep(directory.DeleteAnnouncements))
	res.More = res.More || res.LastLogin != "" || res.LastCopy != (spool.Item{})
	if !res.More { // at last, for all domains are looked at
		run(c.Limit, stateStep(directory.ClearRouteSetters))
		run(c.Limit, stateStep(downgradeCredentials))
		run(c.Limit, func(limit int) (int, error) { return directory.DowngradeDomains(tx.Tx, tx.Now, limit) })
	}
	return res, err
}

// NeedsDowngrade reports whether there are rows that the release before does not read. What it
// tries out in tx is to be thrown away.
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
		c.AfterLogin, c.AfterMessage = res.LastLogin, res.LastCopy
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

// ExceedsProtocol reports whether an entry holds a command that builds of a level do not know.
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

// payloadProtocol is the level that the values of a command's fields need; 0: any will do.
func payloadProtocol(spec commandSpec, payload []byte) int {
	c := reflect.New(spec.payloadType)
	if _, ok := c.Interface().(versionedPayload); !ok || kv.Decode(payload, c.Interface()) != nil {
		return 0
	}
	return c.Interface().(versionedPayload).MinProtocol()
}
