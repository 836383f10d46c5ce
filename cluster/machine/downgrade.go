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

// The way back to the release before. It knows only commands of level SpokeBefore, and the
// rows that they write. So first the cluster steps back: from one entry of the log on no
// member says that it knows more, and what newer commands have written is put as the release
// before has it. Whoever adds such a row, or a field of one, takes it back here (tidyBack);
// test/upgrade walks the way with that program.
//
// A node of this build that starts says again what it knows. When all have, the step is
// undone; while one is older, nothing newer is proposed anyhow.

// SpokeBefore is the level of the build to which StepBack leads back; test/upgrade walks there.
const SpokeBefore = 1

// BackRows are changed by one StepBack.
const BackRows = 1000

// wipedRows of the filter's memory go for each of other rows. There may be millions, and they
// are only deleted.
const wipedRows = 20

// StepBack is a part of the way: so many rows of each kind, those of presence after a login.
type StepBack struct {
	By    string     `cbor:"1,keyasint,omitempty"` // of the first part, for the audit
	After mail.Login `cbor:"2,keyasint,omitempty"`
	Most  int        `cbor:"3,keyasint"`

	// Copies is the message after which this part looks at messages.
	Copies spool.Item `cbor:"4,keyasint,omitzero"`
}

// SteppedBack says what a StepBack did.
type SteppedBack struct {
	Changed int        // rows
	Last    mail.Login // the After of the next part
	Copies  spool.Item // and its Copies
	More    bool       // there is a next part
}

func applyStepBack(m *moves, c StepBack) (SteppedBack, error) {
	if c.Most < 1 {
		return SteppedBack{}, mail.Fail(mail.Invalid, "a downgrade step needs a positive record limit")
	}
	if m.feeds != nil { // a node that is alone is no member, and nothing else would tell of its time with the release before
		if err := events.RecordInterruption(m.Tx, m.Now); err != nil {
			return SteppedBack{}, err
		}
	}
	if err := membership.Lower(m.Tx, SpokeBefore); err != nil {
		return SteppedBack{}, err
	}
	if err := m.Tx.Delete([]byte(protocolKey)); err != nil {
		return SteppedBack{}, err
	}
	if c.By != "" {
		if err := m.audit(c.By, "cluster downgrade", "cluster", "", ""); err != nil {
			return SteppedBack{}, err
		}
	}
	return tidyBack(&m.Txn, c)
}

// tidyBack puts rows as the release before has them. The settings and keys of filter/policy stay, and so do
// folders, feeds, webhooks and the dossiers of package port25: that release passes over them, and customers find them again after the next upgrade.
func tidyBack(m *spool.Txn, c StepBack) (done SteppedBack, err error) {
	tidy := func(most int, changes func(int) (int, error)) {
		if err == nil {
			n := 0
			n, err = changes(most)
			done.Changed += n
			done.More = done.More || n == most
		}
	}
	of := func(changes func(kv.Tx, int) (int, error)) func(int) (int, error) {
		return func(most int) (int, error) { return changes(m.Tx, most) }
	}
	ofSpool := func(changes func(*spool.Txn, int) (int, error)) func(int) (int, error) {
		return func(most int) (int, error) { return changes(m, most) }
	}
	tidy(c.Most, of(folders.Downgrade))
	tidy(c.Most, func(most int) (int, error) { return purgeRemovedDomains(m, "", most) })
	tidy(c.Most, ofSpool(catalog.Downgrade))
	tidy(c.Most, ofSpool(spool.DowngradeTrash))
	tidy(c.Most, of(spool.DeleteAllProblems))
	tidy(c.Most*wipedRows, of(spool.DeleteAllAccepted))
	tidy(c.Most, of(quota.DeleteWarnings))
	tidy(c.Most*wipedRows, of(learned.Wipe))
	tidy(c.Most, of(lists.TakeBack))
	tidy(c.Most, of(policy.ForgetEnforced))
	tidy(c.Most, of(findings.DeleteAll))
	tidy(c.Most, of(rulebook.Wipe))
	tidy(c.Most, (&history.Writer{Tx: m.Tx}).Downgrade)
	if err != nil {
		return done, err
	}
	changed := 0
	if c.Copies == (spool.Item{}) { // logins first, and messages when these are through
		if changed, done.Last, err = directory.DowngradePresence(m.Tx, c.After, c.Most); err != nil {
			return done, err
		}
		done.Changed += changed
	}
	if done.Last == "" {
		changed, done.Copies, err = spool.DowngradeMessages(m, c.Copies, c.Most)
		done.Changed += changed
	}
	tidy(c.Most, of(spool.DeleteAllDigestPositions))
	tidy(c.Most, ofSpool(spool.DeleteAllDelayDSNs))
	tidy(c.Most, of(spool.DeleteAllHoldEnds))
	tidy(c.Most, of(spool.DeleteAllLifetimes))
	tidy(c.Most, of(users.DeletePasskeys))
	tidy(c.Most, of(directory.DeleteAnnouncements))
	done.More = done.More || done.Last != "" || done.Copies != (spool.Item{})
	if !done.More { // at last, for all domains are looked at
		tidy(c.Most, of(directory.ClearRouteSetters))
		tidy(c.Most, of(downgradeCredentials))
		tidy(c.Most, func(most int) (int, error) { return directory.DowngradeDomains(m.Tx, m.Now, most) })
	}
	return done, err
}

// HasNewer reports whether there are rows that the release before does not read. What it
// tries out in tx is to be thrown away.
func (m *Machine) HasNewer(tx kv.Tx) (bool, error) {
	if m.protocol != 0 {
		return true, nil
	}
	over, made := kv.NewOverlay(tx), 0
	newID := func() mail.ID { made++; return mail.NewID(m.applied+1, made-1) }
	for c := (StepBack{Most: BackRows}); ; {
		did, err := tidyBack(&m.begin(over, m.protocol, history.Writer{}, newID).Txn, c)
		if err != nil || did.Changed > 0 || !did.More {
			return did.Changed > 0, err
		}
		c.After, c.Copies = did.Last, did.Copies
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

// Above reports whether an entry holds a command that builds of a level do not know.
func Above(level int, entry []byte) bool {
	h, all, err := decode(entry)
	if h.Protocol > level {
		return true
	}
	for _, c := range all {
		if r, ok := commands[c.kind]; !ok || r.level > level || since(r, c.fields) > level {
			return true
		}
	}
	return err != nil
}

// since is the level that the values of a command's fields need; 0: any will do.
func since(r rule, fields []byte) int {
	c := reflect.New(r.fields)
	if _, ok := c.Interface().(grown); !ok || kv.Decode(fields, c.Interface()) != nil {
		return 0
	}
	return c.Interface().(grown).Since()
}
