package lists

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// DryRun applies commands to an in-memory overlay of the lists. MaxEntries bounds its size.
type DryRun struct{ overlay *kv.Overlay }

// NewDryRun starts from the lists in r.
func NewDryRun(r Reader) *DryRun { return &DryRun{kv.NewOverlay(readOnly{r.R})} }

// Put returns what Put.Apply would return after the earlier calls.
func (d *DryRun) Put(c Put, now mail.Time, checkOwner func(mail.Login, mail.Domain) error) ([]PutResult, error) {
	return c.Apply(d.overlay, now, checkOwner)
}

// readOnly is a kv.Tx that rejects writes.
type readOnly struct{ kv.Reader }

var errReadOnly = errors.New("lists: a dry run cannot write")

func (readOnly) Set(_, _ []byte) error { return errReadOnly }
func (readOnly) Delete(_ []byte) error { return errReadOnly }
