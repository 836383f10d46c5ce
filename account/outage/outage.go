// Package outage decides when a customer is notified that their server is down, and that delivery has resumed. It
// derives both from the spool.Downtime of the account's routes, and stores what has been reported.
//
// The package is deterministic. notice.OutageNotifier finds the due reports with [Scanner], and the state machine
// applies each [Report] together with its notice and event. See doc/design/queue.md.
package outage

import (
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
)

// An account gets at most reportBurst outage reports in a row, and then one per reportInterval.
const (
	reportBurst    = 2
	reportInterval = 6 * time.Hour
)

// maxOpen limits the outages that an account has at the same time.
const maxOpen = 8

const (
	openPrefix   = "out/" // openOutages
	budgetPrefix = "ouq/" // when the account's whole reportBurst is available again
	kindName     = "outage notices"
)

// RecordKinds declares the records of this package. Their loss can only repeat or omit a notice.
var RecordKinds = record.Kinds{declare(openPrefix), declare(budgetPrefix)}

func declare(prefix string) *record.Kind {
	return record.OfAccount(prefix, "<login>", kindName, directory.OutageVersion,
		record.Deleted, record.Copied, record.NotRestored, record.Expendable(kindName))
}

var (
	outages = kv.Table[openOutages]{Prefix: openPrefix, FromKey: func(o *openOutages, name []byte) { o.Login = mail.Login(name) }}
	budgets = kv.Table[mail.Time]{Prefix: budgetPrefix}
)

func key(prefix string, login mail.Login) []byte { return []byte(prefix + string(login)) }

// Outage is an outage that has been reported and has not ended. Routes that fail together share one. A route that fails
// after it has worked during an outage gets its own.
type Outage struct {
	Since      mail.Time `cbor:"1,keyasint"`
	ReportedAt mail.Time `cbor:"2,keyasint"`
	Routes     []uint64  `cbor:"3,keyasint"` // the spool.RouteState.ID of the routes that were reported
}

// openOutages is the record of an account's outages.
type openOutages struct {
	Login mail.Login `cbor:"-"`
	List  []Outage   `cbor:"1,keyasint"` // oldest first; never empty
}

// Change is a step in the reporting of an outage. The values are stored and must not change.
type Change uint8

// The changes.
const (
	None      Change = 0
	Began     Change = 1
	Resumed   Change = 2 // the server has accepted mail again
	Abandoned Change = 3 // the notice was turned off, or no mail has waited for a long time; it has no notice
)

// Report identifies a change that is due for an account.
type Report struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Change Change     `cbor:"2,keyasint"`
	Since  mail.Time  `cbor:"3,keyasint"` // when the outage began
}

// Apply records the report, and returns the finding that it is based on. It returns mail.NotFound if the report is
// already recorded or no longer due.
func (c Report) Apply(tx kv.Tx, env Env) (Finding, error) {
	f, err := NewReader(tx).Check(c.Login, env)
	if err != nil {
		return f, err
	}
	if f.Change == None || f.Report != c {
		return f, mail.Failf(mail.NotFound, "this outage report for account %s is not due", c.Login)
	}
	if c.Change == Began {
		if err := chargeBudget(tx, c.Login, env.Now); err != nil {
			return f, err
		}
	}
	if len(f.open) == 0 {
		return f, tx.Delete(key(openPrefix, c.Login))
	}
	return f, outages.Put(tx, key(openPrefix, c.Login), openOutages{List: f.open})
}

func chargeBudget(tx kv.Tx, login mail.Login, now mail.Time) error {
	restoredAt, err := budgets.GetOrZero(tx, key(budgetPrefix, login))
	if err != nil {
		return err
	}
	return budgets.Put(tx, key(budgetPrefix, login), max(restoredAt, now).Add(reportInterval))
}
