package directory

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxTrialRows bounds what a Trial keeps in memory: some hundred MiB.
const MaxTrialRows = 2_000_000

// Trial is a directory on which commands are tried and not written. What was tried
// before counts for what comes after it.
type Trial struct {
	Reader
	rows *trialRows
}

// NewTrial begins with the directory as it is.
func NewTrial(r Reader) *Trial {
	rows := &trialRows{Overlay: kv.NewOverlay(unwritten{r.R}), below: r.R}
	return &Trial{Reader: Reader{R: rows, Provider: r.Provider}, rows: rows}
}

// PutAccounts answers as PutAccounts.Apply does.
func (t *Trial) PutAccounts(c PutAccounts, now mail.Time) ([]Put, error) { return c.Apply(t.rows, now) }

// PutDomains answers as PutDomains.Apply does.
func (t *Trial) PutDomains(c PutDomains, now mail.Time) ([]Put, error) { return c.Apply(t.rows, now) }

// trialRows keeps changes in memory, without their audit.
type trialRows struct {
	*kv.Overlay
	below kv.Reader
	n     int
}

var _ kv.Tx = (*trialRows)(nil)

func (t *trialRows) Set(key, value []byte) error {
	if strings.HasPrefix(string(key), auditRows) {
		return nil
	}
	if t.n++; t.n > MaxTrialRows {
		return mail.Fail(mail.Limit, fmt.Sprintf("a dry run is limited to %d changed records; split the file", MaxTrialRows))
	}
	return t.Overlay.Set(key, value)
}

func (t *trialRows) Last(lower, upper []byte) (key, value []byte, err error) {
	if strings.HasPrefix(string(lower), auditRows) {
		return t.below.Last(lower, upper)
	}
	return t.Overlay.Last(lower, upper)
}

// unwritten is a Tx that is only read.
type unwritten struct{ kv.Reader }

var errUnwritten = errors.New("directory: a dry run cannot write")

func (unwritten) Set(_, _ []byte) error { return errUnwritten }
func (unwritten) Delete(_ []byte) error { return errUnwritten }
