package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/internal/spill"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// Limits of one import, in addition to api.max_import.
const (
	maxImportKeys          = 2_000_000 // distinct accounts, domains, IP addresses, aliases and list entries
	maxCustomerImportKeys  = 50_000    // for customers and partners
	maxCustomerImportBytes = 8 << 20   // for customers and partners

	// maxBatchBytes limits the input that one batch of records comes from. A larger file of an operator also waits for
	// one of MaxLargeImports slots.
	maxBatchBytes   = 1 << 20
	MaxLargeImports = 1
)

// Node is the part of the cluster node that imports write to.
type Node interface {
	command.Proposer
	Directory() directory.Reader

	// NewDryRun returns a Proposer that only simulates commands, and the directory as those commands change it.
	NewDryRun() (command.Proposer, directory.Reader, error)
}

// Target is the destination of an import's commands: the node, or a dry run of it. An importer that proposes to it and
// reads from it runs the same code for both.
type Target struct {
	command.Proposer
	Directory directory.Reader // its field R holds the target's whole state, for other readers
}

// NewTarget returns the Target for one import.
func (s *Streamer) NewTarget(dryRun bool) (t Target, err error) {
	if !dryRun {
		return Target{s.Node, s.Node.Directory()}, nil
	}
	t.Proposer, t.Directory, err = s.Node.NewDryRun()
	return t, err
}

// ImportedFile is a file that was received completely. Importers read it twice: first to find
// conflicting lines and check the limits, then to apply the other lines.
type ImportedFile struct {
	Name      string
	Target    Target
	Conflicts conflictDetector

	ctx        context.Context
	data       *spill.Buffer
	readErr    error // fails all later passes too, because the first one may have missed conflicts
	batchBytes int   // read since BatchIsFull last returned true
}

// Open returns a new reader positioned at the start of the file. It fails once the client has disconnected.
func (f *ImportedFile) Open() io.Reader {
	f.batchBytes = 0
	return &importReader{f, f.data.Open()}
}

type importReader struct {
	file *ImportedFile
	r    io.Reader
}

func (r *importReader) Read(b []byte) (int, error) {
	if err := cmp.Or(r.file.readErr, r.file.ctx.Err()); err != nil {
		return 0, err
	}
	n, err := r.r.Read(b)
	if err != io.EOF {
		r.file.readErr = err
	}
	r.file.batchBytes += n
	return n, err
}

// BatchIsFull reports whether the importer must commit its batch, because it has maxRecords records or because they
// are large.
func (f *ImportedFile) BatchIsFull(records, maxRecords int) bool {
	if records < maxRecords && f.batchBytes < maxBatchBytes {
		return false
	}
	f.batchBytes = 0
	return true
}

// CheckLength returns the error that refuses the file if readErr, from the first pass, is about a line that is too
// long. The lines after it cannot be read, so they could conflict with any other. Otherwise it returns nil.
func (f *ImportedFile) CheckLength(readErr error) error {
	if tooLong := new(textfile.TooLongError); errors.As(readErr, &tooLong) {
		return Invalid(fmt.Errorf("%w; nothing was imported", readErr))
	}
	return nil
}

// WarnTo returns a function that reports ignored input to the client.
func (f *ImportedFile) WarnTo(p *Reporter) textfile.WarnFunc {
	return func(line int, text string) { p.Warn(fmt.Sprintf("%s:%d: %s", f.Name, line, text)) }
}

// ImportBuffered receives the whole request body before it calls apply, so an incomplete or oversized upload changes
// nothing.
func (s *Streamer) ImportBuffered(ctx context.Context, in *ImportQuery, apply func(*Reporter, *ImportedFile) error) (*huma.StreamResponse, error) {
	maxBytes, maxKeys := s.MaxImport(), maxImportKeys
	c := CallerOf(ctx)
	isOperator := c.Account == "" && c.Partner == ""
	if !isOperator {
		maxBytes, maxKeys = min(maxBytes, maxCustomerImportBytes), maxCustomerImportKeys
	}
	return s.ImportFile(in, maxBytes, func(p *Reporter, body io.Reader, name string) error {
		file := &ImportedFile{Name: name, ctx: ctx, data: s.NewBuffer(), Conflicts: conflictDetector{limit: maxKeys, keys: map[[16]byte]firstUse{}}}
		defer file.data.Close()
		size, err := io.Copy(file.data, body)
		switch diskErr := new(spill.Error); {
		case errors.Is(err, ErrTooLarge):
			p.Fail(fmt.Sprintf("%s: the file is too large, so nothing was imported; split it into parts of at most %s", name, maxBytes))
			return nil
		case errors.As(err, &diskErr):
			return mail.Failf(mail.Unavailable, "nothing was imported: %v; free disk space, or split the file into parts of at most %s", err, mail.Size(spill.MemoryBytes))
		case err != nil:
			return Invalid(fmt.Errorf("the upload is incomplete, so nothing was imported: %w", err))
		}
		if isOperator && size > maxBatchBytes {
			if len(s.ImportSlots) == cap(s.ImportSlots) {
				p.Warn(name + ": waiting for another import to finish")
				if err := p.Send(); err != nil {
					return err
				}
			}
			select {
			case s.ImportSlots <- struct{}{}:
				defer func() { <-s.ImportSlots }()
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := reauthorize(ctx); err != nil {
			return err
		}
		if file.Target, err = s.NewTarget(in.DryRun); err != nil {
			return err
		}
		return apply(p, file)
	})
}
