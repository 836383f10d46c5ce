package directory

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxDryRunRecords limits the writes that a DryRun holds in memory to a few hundred MiB.
const MaxDryRunRecords = 2_000_000

// DryRun applies commands to an in-memory overlay of the directory without storing them. Each command sees the
// effects of the earlier ones.
type DryRun struct {
	Reader
	tx *dryRunTx
}

// NewDryRun returns a DryRun that starts from the current contents of r.
func NewDryRun(r Reader) *DryRun {
	tx := &dryRunTx{Overlay: kv.NewOverlay(readOnlyTx{r.R}), base: r.R}
	return &DryRun{Reader: Reader{R: tx, ProviderDomains: r.ProviderDomains, Servers: r.Servers}, tx: tx}
}

// PutAccounts returns the results that c.Apply would return.
func (d *DryRun) PutAccounts(c PutAccounts, now mail.Time) ([]PutResult, error) {
	return c.ApplyWith(d.tx, now, d.Servers)
}

// PutDomains returns the results that c.Apply would return.
func (d *DryRun) PutDomains(c PutDomains, now mail.Time) ([]PutResult, error) {
	return c.Apply(d.tx, now)
}

// dryRunTx holds writes in memory and discards audit records.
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

// readOnlyTx is a kv.Tx that rejects writes.
type readOnlyTx struct{ kv.Reader }

var errReadOnly = errors.New("directory: a dry run cannot write")

func (readOnlyTx) Set(_, _ []byte) error { return errReadOnly }
func (readOnlyTx) Delete(_ []byte) error { return errReadOnly }
