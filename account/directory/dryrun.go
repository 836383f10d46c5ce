package directory

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxDryRunRecords bounds what a Trial keeps in memory: some hundred MiB.
const MaxDryRunRecords = 2_000_000

// DryRun is a directory on which commands are tried and not written. What was tried
// before counts for what comes after it.
type DryRun struct {
	Reader
	tx *dryRunTx
}

// NewDryRun begins with the directory as it is.
func NewDryRun(r Reader) *DryRun {
	tx := &dryRunTx{Overlay: kv.NewOverlay(readOnlyTx{r.R}), base: r.R}
	return &DryRun{Reader: Reader{R: tx, ProviderDomains: r.ProviderDomains}, tx: tx}
}

// PutAccounts answers as PutAccounts.Apply does.
func (d *DryRun) PutAccounts(c PutAccounts, now mail.Time) ([]PutResult, error) {
	return c.Apply(d.tx, now)
}

// PutDomains answers as PutDomains.Apply does.
func (d *DryRun) PutDomains(c PutDomains, now mail.Time) ([]PutResult, error) {
	return c.Apply(d.tx, now)
}

// dryRunTx keeps changes in memory, without their audit.
type dryRunTx struct {
	*kv.Overlay
	base   kv.Reader
	writes int
}

var _ kv.Tx = (*dryRunTx)(nil)

func (d *dryRunTx) Set(key, value []byte) error {
	if strings.HasPrefix(string(key), auditPrefix) {
		return nil
	}
	if d.writes++; d.writes > MaxDryRunRecords {
		return mail.Fail(mail.Limit, fmt.Sprintf("a dry run is limited to %d changed records; split the file", MaxDryRunRecords))
	}
	return d.Overlay.Set(key, value)
}

func (d *dryRunTx) Last(lower, upper []byte) (key, value []byte, err error) {
	if strings.HasPrefix(string(lower), auditPrefix) {
		return d.base.Last(lower, upper)
	}
	return d.Overlay.Last(lower, upper)
}

// readOnlyTx is a Tx that is only read.
type readOnlyTx struct{ kv.Reader }

var errReadOnly = errors.New("directory: a dry run cannot write")

func (readOnlyTx) Set(_, _ []byte) error { return errReadOnly }
func (readOnlyTx) Delete(_ []byte) error { return errReadOnly }
